nextval({sequence}) AS seq,
