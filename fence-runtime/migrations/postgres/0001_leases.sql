-- The lease table, and what is asked of it most often: to acquire a lease, to open a fenced
-- transaction, to release the lease. As routines, because a session plans the statements in them
-- only once; as procedures where they return nothing, because CALL itself needs no plan.
-- `/*prefix*/` marks the place before every name of fence: run the file as it is, or let
-- `fence_runtime::migrate` put a schema and a table prefix there.

CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_leases (
    -- compared as bytes, like on every other database
    lease_name   text COLLATE "C" PRIMARY KEY CHECK (octet_length(lease_name) BETWEEN 1 AND 190),
    owner_token  text COLLATE "C" NOT NULL,
    fence_token  bigint      NOT NULL CHECK (fence_token > 0),
    leased_until timestamptz NOT NULL CHECK (isfinite(leased_until)),
    holder       text        NOT NULL DEFAULT '',
    acquired_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
    renewed_at   timestamptz NOT NULL DEFAULT clock_timestamp(),
    progress     text,
    -- of the last run that has ended
    ended_at     timestamptz,
    outcome      text,
    succeeded_at timestamptz,
    paused       text        -- why nobody may acquire the lease
) WITH (fillfactor = 50); -- renewals stay on their page (HOT): never index a column that they write

COMMENT ON TABLE /*prefix*/fenced_job_leases IS
    'fence: one row a lease; rows are never deleted and fence_token never goes back';

-- The guard of a fenced transaction. It locks the lease's row against a takeover (FOR UPDATE), but
-- not against a renewal, and leaves a cursor named `mark` behind: that dies with this very
-- transaction, so that COMMIT can prove which transaction it ends. The expiry is tested before the
-- lock, because a guard that refuses must not hold it, and after it, because the wait for it may
-- have been long.
CREATE OR REPLACE PROCEDURE
    /*prefix*/fence_begin_v1(lease text, owner text, token bigint, mark text)
LANGUAGE plpgsql AS $fence$
#variable_conflict use_variable
DECLARE
    expiry timestamptz;
    proof  refcursor := mark;
    is_set text;
BEGIN
    -- Stays set if, and only if, this transaction is committed. An assignment runs no query, as
    -- PERFORM would.
    is_set := set_config('fence.committed', mark, false);
    SELECT l.leased_until INTO expiry
      FROM /*prefix*/fenced_job_leases l
     WHERE l.lease_name = lease COLLATE "C" AND l.owner_token = owner COLLATE "C"
       AND l.fence_token = token
       AND l.leased_until > clock_timestamp()
       FOR KEY SHARE;
    IF expiry > clock_timestamp() THEN
        OPEN proof FOR SELECT mark, current_setting('default_transaction_read_only');
        RETURN;
    END IF;
    RAISE EXCEPTION 'fence: lease % with token % is not held', quote_literal(lease), token
          USING ERRCODE = 'FENCE';
END
$fence$;

-- Creates the lease, or takes an expired one over, and returns its row as it is afterwards.
-- Not if its `work` is done already. Where a `period` is given, of so many seconds, the work is the
-- period that the clock is in, and its key ends with `work`.
CREATE OR REPLACE FUNCTION
    /*prefix*/fence_acquire_v1(lease text, owner text, ttl interval, new_holder text, work text,
                               period bigint, shift bigint)
RETURNS TABLE (
    lease_name text, owner_token text, fence_token bigint, holder text, progress text,
    remaining_us bigint, leased_until_us bigint, acquired_at_us bigint, renewed_at_us bigint,
    ended_at_us bigint, outcome text, succeeded_at_us bigint, paused text,
    work_key text, done_token bigint, done_at_us bigint
) LANGUAGE plpgsql AS $fence$
#variable_conflict use_variable
DECLARE
    done_by bigint;
    done_when timestamptz;
BEGIN
    -- A takeover that a crash of the server loses would give its token out twice: it is durable
    -- even where other commits are not.
    IF current_setting('synchronous_commit') = 'off' THEN
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
    IF period IS NOT NULL THEN
        work := to_char(to_timestamp(
            floor((extract(epoch FROM clock_timestamp()) - shift) / period) * period + shift
        ) AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS') || work;
    END IF;
    -- Before the lock, so that those who ask for work that is done are in nobody's way.
    IF work IS NOT NULL THEN
        SELECT d.fence_token, d.done_at INTO done_by, done_when FROM /*prefix*/fenced_job_done d
         WHERE d.lease_name = lease COLLATE "C" AND d.work_key = work COLLATE "C";
    END IF;
    IF done_by IS NULL THEN
        -- The row is locked explicitly: a plain UPDATE of the token would pass an open guard.
        -- SKIP LOCKED: a contender never queues behind a fenced transaction of the old holder.
        PERFORM FROM /*prefix*/fenced_job_leases l
          WHERE l.lease_name = lease COLLATE "C" AND l.leased_until <= clock_timestamp()
            AND l.paused IS NULL
            FOR UPDATE SKIP LOCKED;
        IF FOUND THEN
            -- And behind it: the run that has done the work may have ended between the two.
            IF work IS NOT NULL THEN
                SELECT d.fence_token, d.done_at INTO done_by, done_when
                  FROM /*prefix*/fenced_job_done d
                 WHERE d.lease_name = lease COLLATE "C" AND d.work_key = work COLLATE "C";
            END IF;
            UPDATE /*prefix*/fenced_job_leases l
               SET owner_token = owner, fence_token = l.fence_token + 1, holder = new_holder,
                   leased_until = clock_timestamp() + ttl, acquired_at = clock_timestamp(),
                   renewed_at = clock_timestamp(), progress = NULL,
                   -- a lease that was not released has expired under its job
                   outcome = CASE WHEN l.leased_until > 'epoch' THEN 'lost' ELSE l.outcome END,
                   ended_at = CASE WHEN l.leased_until > 'epoch' THEN l.leased_until
                                   ELSE l.ended_at END
             WHERE l.lease_name = lease COLLATE "C" AND l.leased_until <= clock_timestamp()
               AND done_by IS NULL;
        END IF;
    END IF;
    FOR try IN 1..2 LOOP
        RETURN QUERY
            SELECT l.lease_name::text, l.owner_token::text, l.fence_token, l.holder::text,
                   l.progress::text,
                   (extract(epoch FROM l.leased_until - clock_timestamp()) * 1000000)::bigint,
                   (extract(epoch FROM l.leased_until) * 1000000)::bigint,
                   (extract(epoch FROM l.acquired_at) * 1000000)::bigint,
                   (extract(epoch FROM l.renewed_at) * 1000000)::bigint,
                   (extract(epoch FROM l.ended_at) * 1000000)::bigint, l.outcome::text,
                   (extract(epoch FROM l.succeeded_at) * 1000000)::bigint, l.paused::text,
                   work, done_by, (extract(epoch FROM done_when) * 1000000)::bigint
              FROM /*prefix*/fenced_job_leases l WHERE l.lease_name = lease COLLATE "C";
        EXIT WHEN FOUND;
        -- The lease was never held: create it, and look again. Not for ever: where something keeps
        -- the row away, the caller hears that there is none.
        INSERT INTO /*prefix*/fenced_job_leases
               (lease_name, owner_token, fence_token, holder, leased_until, acquired_at, renewed_at)
        VALUES (lease, owner, 1, new_holder, clock_timestamp() + ttl, clock_timestamp(),
                clock_timestamp())
            ON CONFLICT DO NOTHING;
    END LOOP;
END
$fence$;

-- Ends the term of one run, alone or in the last fenced transaction of its job, and notes how the
-- run ended: not at all if `ended` is null, because there was none.
CREATE OR REPLACE PROCEDURE /*prefix*/fence_release_v1(lease text, owner text, ended text)
LANGUAGE plpgsql AS $fence$
#variable_conflict use_variable
DECLARE
    this_moment timestamptz := clock_timestamp();
BEGIN
    -- A lease that is released already is not locked: a contender in that moment would be told that
    -- it is held.
    UPDATE /*prefix*/fenced_job_leases l
       SET leased_until = 'epoch', outcome = coalesce(ended, l.outcome),
           ended_at = CASE WHEN ended IS NULL THEN l.ended_at ELSE this_moment END,
           succeeded_at = CASE WHEN ended = 'succeeded' THEN this_moment ELSE l.succeeded_at END
     WHERE l.lease_name = lease COLLATE "C" AND l.owner_token = owner COLLATE "C"
       AND l.leased_until > 'epoch';
END
$fence$;
