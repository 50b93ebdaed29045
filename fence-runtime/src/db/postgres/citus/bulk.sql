DECLARE
    target regclass;
    refusals text;
    obstacle text;
    commutative text := current_setting('citus.all_modifications_commutative');
    restricted text := current_setting('citus.enforce_foreign_key_restrictions');
BEGIN
    FOREACH target IN ARRAY string_to_array(current_setting('fence.bulk_tables'), ' ')::oid[] LOOP
        -- A worker rejects COPY under row-level security.
        CONTINUE WHEN row_security_active(target);
        obstacle := CASE
            WHEN NOT has_table_privilege(target, 'DELETE') THEN 'this role lacks DELETE'
            WHEN current_setting('transaction_read_only')::bool THEN 'the transaction is read-only'
            WHEN EXISTS (SELECT FROM pg_trigger WHERE tgrelid = target AND tgtype & 9 = 8)
                THEN 'it has a statement trigger on DELETE'
            WHEN EXISTS (SELECT FROM pg_rewrite WHERE ev_class = target AND ev_type = '4')
                THEN 'it has a rule on DELETE'
            -- A publication that lists its tables does not cover their shards.
            WHEN EXISTS (
                SELECT FROM pg_publication p, pg_get_publication_tables(p.pubname::text) t
                JOIN pg_class c ON c.oid = t.relid
                WHERE p.pubdelete AND target IN (c.oid, pg_partition_root(c.oid))
                    AND c.relreplident <> 'f' AND pg_get_replica_identity_index(c.oid) IS NULL
                    AND (p.oid, target) NOT IN (SELECT prpubid, prrelid FROM pg_publication_rel))
                THEN 'it is published without a replica identity' END;
        IF obstacle IS NOT NULL THEN
            refusals := concat_ws(' and ', refusals, format('table %s (%s)', target, obstacle));
            CONTINUE;
        END IF;
        -- The DELETE reaches every shard, but reads no row. So it needs no further lock, and no
        -- order among tables with foreign keys.
        SET LOCAL citus.all_modifications_commutative = on;
        SET LOCAL citus.enforce_foreign_key_restrictions = off;
        EXECUTE format('DELETE FROM %s WHERE (SELECT false)', target);
        PERFORM set_config('citus.all_modifications_commutative', commutative, true),
            set_config('citus.enforce_foreign_key_restrictions', restricted, true);
    END LOOP;
    PERFORM set_config('fence.bulk_warning',
        'a bulk insert may have no two-phase commit, so a broken link can lose its rows: fence '
        || 'could not send an empty DELETE to ' || refusals || '. Allow that DELETE, or write the '
        || 'table only by an INSERT with VALUES, ON CONFLICT or RETURNING, and ignore this', true);
END
