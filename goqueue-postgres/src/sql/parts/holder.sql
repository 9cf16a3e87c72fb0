-- The id of `job`, followed by its priority if a duplicate can raise that.
job.id || CASE
    WHEN job.token IS NOT NULL THEN ''
    ELSE CASE substring(job.body FOR 11) WHEN '{"route":"h' THEN '' WHEN '{"route":"l' THEN ' low' ELSE ' normal' END
END
