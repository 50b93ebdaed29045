-- Optional procedures for MySQL and MariaDB, which save the server from parsing the statements of
-- every job. Each runs with its caller's privileges. The names of tables have no database, so a
-- dump can be restored under another name. Send each procedure to the server as one statement: with
-- the `mysql` client, set `DELIMITER $$` first, and end each procedure with `$$`.
--
-- With a schema or a table prefix, use `fence migrate --print --routines`. It fills in both
-- placeholders: `prefix` before each procedure, and `table_prefix` before each table.
--
-- Generated from the statements that `backend/mysql/routines.rs` lists. The number in a parameter's
-- name is that of its statement.

-- step
CREATE PROCEDURE /*!80029 IF NOT EXISTS*/ /*M!100600 IF NOT EXISTS*/
    /*prefix*/fence_start_v1(lease_1 BLOB, token_1 BIGINT, valid_from_1 BIGINT, valid_until_1
    BIGINT, owner_1 BLOB, holder_1 BLOB, ttl_1 BIGINT, new_version_2 BIGINT, assigned_until_2
    BIGINT, last_key_2 BLOB, ordinal_2 BIGINT, next_due_at_2 BIGINT, succeeded_at_2 BIGINT,
    on_track_at_2 BIGINT, overdue_at_2 BIGINT, owner_2 BLOB, lease_2 BLOB, saved_id_2 BIGINT,
    version_2 BIGINT, completion_key_2 BLOB, lease_name_3 BLOB, work_key_3 BLOB, job_3 BLOB, kind_3
    BLOB, schedule_id_3 BIGINT, state_3 BLOB, cause_3 BLOB, required_3 BIGINT, has_steps_3 BIGINT,
    has_scheduler_3 BIGINT, completion_key_3 BLOB, retention_3 BIGINT, schedule_3 BLOB,
    period_start_3 BIGINT, period_end_3 BIGINT, first_due_at_3 BIGINT, next_due_at_3 BIGINT,
    previous_key_3 BLOB, last_key_3 BLOB, units_3 BIGINT, ordinal_3 BIGINT, attempts_3 BIGINT,
    forgiven_attempts_3 BIGINT, max_attempts_3 BIGINT, backoff_3 BIGINT, retry_at_3 BIGINT,
    owner_token_3 BLOB, started_at_3 BIGINT, request_id_3 BLOB, request_kind_3 BLOB, requested_at_3
    BIGINT, version_3 BIGINT, updated_at_3 BIGINT, outcome_3 BLOB, request_reason_3 BLOB, lease_3
    BLOB, owner_3 BLOB, saved_id_3 BIGINT, new_version_3 BIGINT)
SQL SECURITY INVOKER
BEGIN
    SELECT COUNT(*) INTO @fence_found FROM /*table_prefix*/fenced_job_leases FORCE INDEX (uq_fence)
        WHERE lease_name = lease_1 AND fence_token = token_1 AND leased_until = 0 AND paused IS NULL
        AND @fence_pause IS NULL AND TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))
        BETWEEN valid_from_1 AND valid_until_1 FOR UPDATE SKIP LOCKED;
    UPDATE /*table_prefix*/fenced_job_leases FORCE INDEX (PRIMARY) SET owner_token = owner_1,
        fence_token = fence_token + 1, holder = holder_1, progress = NULL, leased_until =
        TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) + ttl_1, acquired_at =
        TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)), renewed_at =
        TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) WHERE lease_name =
        IF(@fence_found, lease_1, NULL);
    SELECT ROW_COUNT() AS rows_changed;
    UPDATE /*table_prefix*/fenced_job_schedules SET version = new_version_2, updated_at =
        TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)), assigned_until =
        assigned_until_2, last_key = last_key_2, ordinal = ordinal_2, next_due_at = next_due_at_2,
        succeeded_at = succeeded_at_2, on_track_at = on_track_at_2, overdue_at = overdue_at_2 WHERE
        lease_name = CASE WHEN owner_2 IS NULL THEN lease_2 ELSE (SELECT l.lease_name FROM
        /*table_prefix*/fenced_job_leases l WHERE l.lease_name = lease_2 AND l.owner_token =
        owner_2) END AND schedule_id = saved_id_2 AND version = version_2 AND (SELECT 1 FROM
        /*table_prefix*/fenced_job_done d WHERE d.lease_name = lease_2 AND d.work_key =
        completion_key_2) IS NULL;
    INSERT INTO /*table_prefix*/fenced_job_work (lease_name, work_key, job, kind, schedule_id,
        state, cause, required, has_steps, has_scheduler, completion_key, retention, schedule,
        period_start, period_end, first_due_at, next_due_at, previous_key, last_key, units, ordinal,
        attempts, forgiven_attempts, max_attempts, backoff, retry_at, owner_token, started_at,
        request_id, request_kind, requested_at, version, updated_at, outcome, request_reason) SELECT
        lease_name_3, work_key_3, job_3, kind_3, schedule_id_3, state_3, cause_3, required_3,
        has_steps_3, has_scheduler_3, completion_key_3, retention_3, schedule_3, period_start_3,
        period_end_3, first_due_at_3, next_due_at_3, previous_key_3, last_key_3, units_3, ordinal_3,
        attempts_3, forgiven_attempts_3, max_attempts_3, backoff_3, retry_at_3, owner_token_3,
        started_at_3, request_id_3, request_kind_3, requested_at_3, version_3, updated_at_3,
        outcome_3, request_reason_3 FROM (SELECT 1 AS one) one WHERE (SELECT l.lease_name FROM
        /*table_prefix*/fenced_job_leases l WHERE l.lease_name = lease_3 AND l.owner_token =
        owner_3) IS NOT NULL AND CASE WHEN saved_id_3 IS NULL THEN lease_3 ELSE (SELECT s.lease_name
        FROM /*table_prefix*/fenced_job_schedules s WHERE s.lease_name = lease_3 AND s.schedule_id =
        saved_id_3 AND s.version = new_version_3) END IS NOT NULL AND (SELECT 1 FROM
        /*table_prefix*/fenced_job_done d WHERE d.lease_name = lease_3 AND d.work_key =
        completion_key_3) IS NULL AND NOT EXISTS (SELECT 1 FROM /*table_prefix*/fenced_job_work w
        WHERE w.lease_name = lease_3 AND w.work_key = work_key_3);
    SELECT ROW_COUNT() AS rows_changed;
END;

-- step
CREATE PROCEDURE /*!80029 IF NOT EXISTS*/ /*M!100600 IF NOT EXISTS*/
    /*prefix*/fence_begin_v1(lease_1 BLOB, token_1 BIGINT, owner_1 BLOB, mark_1 BLOB, lease_3 BLOB,
    token_3 BIGINT, owner_3 BLOB)
SQL SECURITY INVOKER
BEGIN
    SET @fence_held_lease = lease_1, @fence_held_token = token_1, @fence_held_owner = owner_1,
        @fence_transaction = mark_1, completion_type = IF(CONCAT(@@GLOBAL.read_only) IN ('0', 'OFF')
        AND NOT @@GLOBAL.innodb_read_only, 'NO_CHAIN', 'fence: the server is read-only');
    START TRANSACTION READ WRITE;
    SELECT CONNECTION_ID() AS session FROM /*table_prefix*/fenced_job_leases FORCE INDEX (uq_fence)
        WHERE lease_name = (SELECT lease_name FROM /*table_prefix*/fenced_job_leases FORCE INDEX
        (PRIMARY) WHERE lease_name = lease_3 AND leased_until > TIMESTAMPDIFF(MICROSECOND,
        '1970-01-01', UTC_TIMESTAMP(6))) AND fence_token = token_3 AND owner_token = owner_3 LOCK IN
        SHARE MODE;
    SAVEPOINT fence_transaction_proof;
END;

-- step
CREATE PROCEDURE /*!80029 IF NOT EXISTS*/ /*M!100600 IF NOT EXISTS*/
    /*prefix*/fence_resume_v1(idle_1 BIGINT, lease_1 BLOB, token_1 BIGINT, owner_1 BLOB, mark_1
    BLOB, lease_3 BLOB, token_3 BIGINT, owner_3 BLOB)
SQL SECURITY INVOKER
BEGIN
    SET SESSION /*!80000 transaction_isolation*//*M!100600 tx_isolation*/ = 'READ-COMMITTED',
        SESSION /*!80000 transaction_read_only*//*M!100600 tx_read_only*/ = 1, SESSION autocommit =
        0, SESSION wait_timeout = idle_1, @fence_found = IS_USED_LOCK(CONCAT('fence_session_',
        CONNECTION_ID())) OR GET_LOCK(CONCAT('fence_session_', CONNECTION_ID()), 0),
        @fence_held_lease = lease_1, @fence_held_token = token_1, @fence_held_owner = owner_1,
        @fence_transaction = mark_1, completion_type = IF(CONCAT(@@GLOBAL.read_only) IN ('0', 'OFF')
        AND NOT @@GLOBAL.innodb_read_only, 'NO_CHAIN', 'fence: the server is read-only');
    START TRANSACTION READ WRITE;
    SELECT CONNECTION_ID() AS session FROM /*table_prefix*/fenced_job_leases FORCE INDEX (uq_fence)
        WHERE lease_name = (SELECT lease_name FROM /*table_prefix*/fenced_job_leases FORCE INDEX
        (PRIMARY) WHERE lease_name = lease_3 AND leased_until > TIMESTAMPDIFF(MICROSECOND,
        '1970-01-01', UTC_TIMESTAMP(6))) AND fence_token = token_3 AND owner_token = owner_3 LOCK IN
        SHARE MODE;
    SAVEPOINT fence_transaction_proof;
END;

-- step
CREATE PROCEDURE /*!80029 IF NOT EXISTS*/ /*M!100600 IF NOT EXISTS*/
    /*prefix*/fence_commit_v1(mark_1 BLOB, mark_3 BLOB)
SQL SECURITY INVOKER
BEGIN
    RELEASE SAVEPOINT fence_transaction_proof;
    SET completion_type = IF(@fence_transaction <=> mark_1, IF(CONCAT(@@GLOBAL.read_only) IN ('0',
        'OFF') AND NOT @@GLOBAL.innodb_read_only, 'NO_CHAIN', 'fence: the server is read-only'),
        'fence_transaction_proof differs');
    COMMIT;
    SELECT mark_3 AS mark, NOT @@autocommit AND
        /*!80000 @@transaction_read_only*//*M!100600 @@tx_read_only*/ AND
        /*!80000 @@transaction_isolation*//*M!100600 @@tx_isolation*/ = 'READ-COMMITTED' AS
        is_unchanged, IF(CONCAT(@@GLOBAL.read_only) IN ('0', 'OFF') AND NOT
        @@GLOBAL.innodb_read_only, 'NO_CHAIN', 'fence: the server is read-only') = 'NO_CHAIN' AS
        is_primary;
END;

-- step
CREATE PROCEDURE /*!80029 IF NOT EXISTS*/ /*M!100600 IF NOT EXISTS*/
    /*prefix*/fence_commit_done_v1(mark_1 BLOB, lease_2 BLOB, work_2 BLOB, token_2 BIGINT, kept_2
    BIGINT, outcome_3 BLOB, lease_3 BLOB, owner_3 BLOB, lease_4 BLOB, work_key_4 BLOB,
    completion_key_4 BLOB, mark_6 BLOB)
SQL SECURITY INVOKER
BEGIN
    RELEASE SAVEPOINT fence_transaction_proof;
    SET completion_type = IF(@fence_transaction <=> mark_1, IF(CONCAT(@@GLOBAL.read_only) IN ('0',
        'OFF') AND NOT @@GLOBAL.innodb_read_only, 'NO_CHAIN', 'fence: the server is read-only'),
        'fence_transaction_proof differs');
    INSERT INTO /*table_prefix*/fenced_job_done (lease_name, work_key, fence_token, done_at,
        kept_until) VALUES (lease_2, work_2, token_2, TIMESTAMPDIFF(MICROSECOND, '1970-01-01',
        UTC_TIMESTAMP(6)), TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) + kept_2 * 1);
    UPDATE /*table_prefix*/fenced_job_leases FORCE INDEX (PRIMARY) SET leased_until = 0, outcome =
        COALESCE(outcome_3, outcome), ended_at = CASE WHEN outcome_3 IS NULL THEN ended_at ELSE
        TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) END, succeeded_at = CASE WHEN
        outcome_3 = 'succeeded' THEN TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) ELSE
        succeeded_at END WHERE lease_name = lease_3 AND owner_token = owner_3 AND leased_until > 0;
    DELETE FROM /*table_prefix*/fenced_job_work WHERE lease_name = lease_4 AND work_key = work_key_4
        AND completion_key = completion_key_4;
    COMMIT;
    SELECT mark_6 AS mark, NOT @@autocommit AND
        /*!80000 @@transaction_read_only*//*M!100600 @@tx_read_only*/ AND
        /*!80000 @@transaction_isolation*//*M!100600 @@tx_isolation*/ = 'READ-COMMITTED' AS
        is_unchanged, IF(CONCAT(@@GLOBAL.read_only) IN ('0', 'OFF') AND NOT
        @@GLOBAL.innodb_read_only, 'NO_CHAIN', 'fence: the server is read-only') = 'NO_CHAIN' AS
        is_primary;
END;

-- step
CREATE PROCEDURE /*!80029 IF NOT EXISTS*/ /*M!100600 IF NOT EXISTS*/
    /*prefix*/fence_commit_logged_v1(mark_1 BLOB, lease_2 BLOB, work_2 BLOB, token_2 BIGINT, kept_2
    BIGINT, outcome_3 BLOB, lease_3 BLOB, owner_3 BLOB, lease_4 BLOB, work_key_4 BLOB,
    completion_key_4 BLOB, history_5 BIGINT, lease_5 BLOB, token_5 BIGINT, owner_5 BLOB, mark_7
    BLOB)
SQL SECURITY INVOKER
BEGIN
    RELEASE SAVEPOINT fence_transaction_proof;
    SET completion_type = IF(@fence_transaction <=> mark_1, IF(CONCAT(@@GLOBAL.read_only) IN ('0',
        'OFF') AND NOT @@GLOBAL.innodb_read_only, 'NO_CHAIN', 'fence: the server is read-only'),
        'fence_transaction_proof differs');
    INSERT INTO /*table_prefix*/fenced_job_done (lease_name, work_key, fence_token, done_at,
        kept_until) VALUES (lease_2, work_2, token_2, TIMESTAMPDIFF(MICROSECOND, '1970-01-01',
        UTC_TIMESTAMP(6)), TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) + kept_2 * 1);
    UPDATE /*table_prefix*/fenced_job_leases FORCE INDEX (PRIMARY) SET leased_until = 0, outcome =
        COALESCE(outcome_3, outcome), ended_at = CASE WHEN outcome_3 IS NULL THEN ended_at ELSE
        TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) END, succeeded_at = CASE WHEN
        outcome_3 = 'succeeded' THEN TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) ELSE
        succeeded_at END WHERE lease_name = lease_3 AND owner_token = owner_3 AND leased_until > 0;
    DELETE FROM /*table_prefix*/fenced_job_work WHERE lease_name = lease_4 AND work_key = work_key_4
        AND completion_key = completion_key_4;
    UPDATE /*table_prefix*/fenced_job_history SET outcome = 'succeeded', detail = NULL, ended_at =
        TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)), kept_until =
        TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) + history_5 WHERE lease_name =
        lease_5 AND fence_token = token_5 AND id = owner_5;
    COMMIT;
    SELECT mark_7 AS mark, NOT @@autocommit AND
        /*!80000 @@transaction_read_only*//*M!100600 @@tx_read_only*/ AND
        /*!80000 @@transaction_isolation*//*M!100600 @@tx_isolation*/ = 'READ-COMMITTED' AS
        is_unchanged, IF(CONCAT(@@GLOBAL.read_only) IN ('0', 'OFF') AND NOT
        @@GLOBAL.innodb_read_only, 'NO_CHAIN', 'fence: the server is read-only') = 'NO_CHAIN' AS
        is_primary;
END;
