DELETE run FROM {prefix}_finished AS run FORCE INDEX (PRIMARY) WHERE seq IN ({seqs});
DELETE tagged FROM {prefix}_finished_tags AS tagged FORCE INDEX (PRIMARY) WHERE seq IN ({seqs});
