-- Lists the foreign keys with an action, such as ON DELETE CASCADE, that refer to one of the tables $1, and whose own
-- table has lost or changed a row in this transaction.
SELECT pg_describe_object(tableoid, oid, 0) AS description,
  format('ALTER TABLE %s DROP CONSTRAINT %I;', (pg_identify_object('pg_class'::regclass, conrelid, 0)).identity, conname) AS removal
FROM pg_constraint
WHERE contype = 'f' AND conparentid = 0 AND NOT (confdeltype IN ('a', 'r') AND confupdtype IN ('a', 'r'))
  AND ARRAY(SELECT confrelid::regclass UNION SELECT relid FROM pg_partition_tree(confrelid)) && $1::regclass[]
  AND EXISTS (
    SELECT FROM (SELECT conrelid UNION SELECT relid FROM pg_partition_tree(conrelid)) AS referrers (id)
    WHERE pg_stat_get_xact_tuples_deleted(id) + pg_stat_get_xact_tuples_updated(id) > 0
      OR NOT current_setting('track_counts')::boolean)
ORDER BY description
