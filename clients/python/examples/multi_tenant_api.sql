-- The database of multi_tenant_api.py, with three organisations.
create table subscriptions (org text, plan text, status text, started text);
create table api_keys (id text, token text primary key, org text, project text, priority text);

create view current_subscriptions as
select org, plan, started from subscriptions where status in ('active', 'trialing');

insert into subscriptions values
    ('acme', 'basic', 'canceled', '2025-06-02'),
    ('acme', 'pro', 'active', '2026-01-31'),
    ('bolt', 'basic', 'active', '2026-03-14T23:30:00Z'),
    ('cove', 'pro', 'canceled', '2025-09-20');

insert into api_keys values
    ('1', 'key-acme', 'acme', 'shop', 'normal'),
    ('2', 'key-acme-checkout', 'acme', 'checkout', 'critical'),
    ('3', 'key-bolt', 'bolt', 'app', 'normal'),
    ('4', 'key-cove', 'cove', 'app', 'normal');
