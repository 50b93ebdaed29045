CREATE TABLE payments (
    key text PRIMARY KEY DEFAULT gen_random_uuid(),
    account text NOT NULL,
    cents bigint NOT NULL,
    status text NOT NULL DEFAULT 'open', -- then 'claimed' or 'cancelled'
    watch_from timestamptz NOT NULL DEFAULT now(),
    outcome text);
CREATE INDEX ON payments (watch_from) WHERE outcome IS NULL;
