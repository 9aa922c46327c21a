-- Lists the objects that depend on the table $1, directly or through others. $2 has the names of the mirror's columns.
WITH RECURSIVE found (column_number, class, id, part, depth) AS (
  SELECT 0, 'pg_class'::regclass::oid, $1::regclass::oid, 0, 0
  UNION
  SELECT CASE depth WHEN 0 THEN refobjsubid ELSE column_number END, object.*, depth + 1
  FROM found
    JOIN pg_depend ON refclassid = class AND refobjid = id AND part IN (0, refobjsubid)
    -- A view depends through its rule, and a generated column through its default.
    LEFT JOIN pg_rewrite ON classid = 'pg_rewrite'::regclass AND pg_rewrite.oid = objid AND rulename = '_RETURN'
    LEFT JOIN (pg_attrdef JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum AND attgenerated <> '')
      ON classid = 'pg_attrdef'::regclass AND pg_attrdef.oid = objid,
    LATERAL (
      SELECT CASE WHEN coalesce(ev_class, adrelid) IS NULL THEN classid ELSE 'pg_class'::regclass::oid END,
        coalesce(ev_class, adrelid, objid), coalesce(adnum, objsubid)
    ) AS object (next_class, next_id, next_part)
  WHERE (deptype = 'n' OR classid = 'pg_type'::regclass OR depth = 0 AND deptype <> 'i')
    AND (next_class, next_id, next_part) <> (class, id, part)
    -- Views can form a cycle.
    AND depth < 50
), objects AS (
  SELECT * FROM found
  WHERE depth > 0 AND class <> 'pg_type'::regclass
    AND (class, id) NOT IN (SELECT tableoid, oid FROM pg_constraint WHERE contype IN ('p', 'n'))
  UNION
  SELECT 0, 'pg_class'::regclass, attrelid, attnum, 1 FROM pg_attribute
  WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped AND attname <> '_partition' AND attname <> ALL($2)
)
SELECT attname::text AS column, pg_describe_object(class, id, part) AS description, depth,
  CASE
    WHEN type NOT IN ('index', 'statistics object') THEN 'reader'
    WHEN EXISTS (
      SELECT FROM pg_index WHERE type = 'index' AND indexrelid = id AND indexprs IS NULL AND indpred IS NULL
        AND indclass::oid[] <@ ARRAY(
          SELECT pg_opclass.oid FROM pg_opclass JOIN pg_am ON pg_am.oid = opcmethod WHERE opcdefault AND amname = 'btree')
        AND indcollation::oid[] <@ (ARRAY(SELECT oid FROM pg_collation WHERE collname = 'default') || 0::oid)
    ) THEN 'plain index'
    ELSE 'typed index'
  END AS kind,
  CASE
    WHEN type IN ('view', 'materialized view', 'index', 'trigger', 'policy', 'rule', 'function', 'procedure', 'aggregate')
      THEN format('DROP %s %s;', upper(type), identity)
    WHEN type = 'statistics object' THEN format('DROP STATISTICS %s;', identity)
    WHEN type = 'table constraint' THEN format('ALTER TABLE %I.%I DROP CONSTRAINT %I;', VARIADIC names)
    WHEN type = 'table column' THEN format('ALTER TABLE %I.%I DROP COLUMN %I;', VARIADIC names)
    WHEN type = 'default value' THEN format('ALTER TABLE %I.%I ALTER %I DROP DEFAULT;', VARIADIC names)
    WHEN type = 'publication relation' THEN format('ALTER PUBLICATION %I DROP TABLE %I.%I;', VARIADIC arguments || names)
  END AS removal
FROM objects
  LEFT JOIN pg_attribute ON attrelid = $1::regclass AND attnum = column_number,
  pg_identify_object(class, id, part),
  pg_identify_object_as_address(class, id, part) AS address (address_type, names, arguments)
UNION
SELECT NULL, 'a grant', 1, 'grant', NULL FROM pg_class, aclexplode(relacl) WHERE oid = $1::regclass AND grantee <> relowner
UNION
SELECT attname, 'a grant', 1, 'grant', NULL FROM pg_attribute, aclexplode(attacl)
WHERE attrelid = $1::regclass AND NOT attisdropped
ORDER BY description
