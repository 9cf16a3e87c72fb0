{first}UNION ALL
{second}