-- Lists the objects that depend on the table $1, directly or through others. $2 has the names of the mirror's columns.
WITH RECURSIVE found (column_number, class, id, part, depth, previous_class) AS (
  SELECT 0, 'pg_class'::regclass::oid, $1::regclass::oid, 0, 0, 0::oid
  UNION
  SELECT CASE depth WHEN 0 THEN refobjsubid ELSE column_number END, object.*, depth + 1, class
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
    -- A child can leave the table, and take its own dependents along.
    AND (next_class, next_id, id) NOT IN (SELECT 'pg_class'::regclass::oid, inhrelid, inhparent FROM pg_inherits)
    -- Views can form a cycle.
    AND depth < 50
),
-- PostgreSQL records some objects for the table as a whole, although they rely on each column. These have a `bond`.
objects (column_number, class, id, part, depth, bond) AS (
  SELECT column_number, class, id, part, depth,
    CASE WHEN column_number = 0 AND previous_class = 'pg_type'::regclass AND part > 0 THEN 'stores rows' END
  FROM found
  WHERE depth > 0
    AND (class, id) NOT IN (SELECT tableoid, oid FROM pg_constraint WHERE contype IN ('p', 'n'))
    AND NOT EXISTS (
      SELECT FROM pg_depend WHERE class = 'pg_type'::regclass AND classid = class AND objid = id AND deptype = 'i')
  UNION
  SELECT 0, class, id, part, depth, 'sees writes' FROM found
  WHERE depth = 1 AND column_number = 0 AND class IN ('pg_trigger'::regclass, 'pg_rewrite'::regclass)
  UNION
  SELECT 0, 'pg_class'::regclass, inhrelid, 0, 1, 'child' FROM pg_inherits WHERE inhparent = $1::regclass
  UNION
  SELECT 0, 'pg_class'::regclass, inhparent, 0, 1, 'parent' FROM pg_inherits WHERE inhrelid = $1::regclass
  UNION
  SELECT 0, 'pg_class'::regclass, attrelid, attnum, 1, NULL FROM pg_attribute
  WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped AND attname <> '_partition' AND attname <> ALL($2)
),
annotations (column_number) AS (
  SELECT 0 FROM pg_class, aclexplode(relacl) WHERE oid = $1::regclass AND grantee <> relowner
  UNION
  SELECT attnum FROM pg_attribute, aclexplode(attacl) WHERE attrelid = $1::regclass AND NOT attisdropped
  UNION
  SELECT objsubid FROM pg_description WHERE classoid = 'pg_class'::regclass AND objoid = $1::regclass
  UNION
  SELECT objsubid FROM pg_seclabel WHERE classoid = 'pg_class'::regclass AND objoid = $1::regclass
)
SELECT attname::text AS column, pg_describe_object(class, id, part) AS description, depth,
  CASE
    WHEN bond = 'sees writes' THEN 'typed'
    WHEN type NOT IN ('index', 'statistics object') THEN 'reader'
    WHEN EXISTS (
      SELECT FROM pg_index WHERE type = 'index' AND indexrelid = id AND indexprs IS NULL AND indpred IS NULL
        AND indclass::oid[] <@ ARRAY(
          SELECT pg_opclass.oid FROM pg_opclass JOIN pg_am ON pg_am.oid = opcmethod WHERE opcdefault AND amname = 'btree')
        AND indcollation::oid[] <@ (ARRAY(SELECT oid FROM pg_collation WHERE collname = 'default') || 0::oid)
    ) THEN 'plain index'
    ELSE 'typed'
  END AS kind,
  CASE
    WHEN bond = 'child' THEN format('ALTER TABLE %s NO INHERIT %s;', identity, $1)
    WHEN bond = 'parent' AND id IN (SELECT partrelid FROM pg_partitioned_table)
      THEN format('ALTER TABLE %s DETACH PARTITION %s;', identity, $1)
    WHEN bond = 'parent' THEN format('ALTER TABLE %s NO INHERIT %s;', $1, identity)
    WHEN bond = 'stores rows' AND type = 'table column'
      THEN format('ALTER TABLE %I.%I ALTER %I TYPE jsonb USING to_jsonb(%3$I);', VARIADIC names)
    WHEN type IN ('view column', 'materialized view column')
      THEN format('DROP %s %I.%I;', upper(replace(type, ' column', '')), names[1], names[2])
    WHEN type IN ('view', 'materialized view', 'index', 'trigger', 'policy', 'rule', 'function', 'procedure', 'aggregate', 'type')
      THEN format('DROP %s %s;', upper(type), identity)
    WHEN type = 'statistics object' THEN format('DROP STATISTICS %s;', identity)
    WHEN type = 'table constraint' THEN format('ALTER TABLE %I.%I DROP CONSTRAINT %I;', VARIADIC names)
    WHEN type = 'table column' THEN format('ALTER TABLE %I.%I DROP COLUMN %I;', VARIADIC names)
    WHEN type = 'default value' THEN format('ALTER TABLE %I.%I ALTER %I DROP DEFAULT;', VARIADIC names)
    WHEN type = 'publication relation' THEN format('ALTER PUBLICATION %I DROP TABLE %I.%I;', VARIADIC arguments || names)
  END AS removal
FROM objects
  LEFT JOIN pg_attribute ON attrelid = $1::regclass
    AND (attnum = column_number OR bond IS NOT NULL AND attnum > 0 AND NOT attisdropped),
  pg_identify_object(class, id, part),
  pg_identify_object_as_address(class, id, part) AS address (address_type, names, arguments)
UNION
SELECT attname, 'an annotation', 1, 'annotation', NULL
FROM annotations LEFT JOIN pg_attribute ON attrelid = $1::regclass AND attnum = column_number
ORDER BY description
