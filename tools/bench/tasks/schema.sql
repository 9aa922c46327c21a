-- The tables and functions of `quorate-bench compare --parts tasks`, except for the table `customers`, whose types
-- depend on `--shape`. module.ts is the same in TypeScript.

create table score (value bigint not null);
insert into score values (0);

create function announce(latest bigint) returns void language sql as $$
  update score set value = latest;
  select pg_notify('score', latest::text);
$$;

create table offers (id bigint primary key, item text not null);
create table timers (id bigint primary key, due timestamptz not null);
create index on timers (due, id);

-- Fires up to 1000 timers, and returns false if none was due. As in a module, each timer runs its own statements.
create function end_offers() returns boolean language plpgsql as $$
declare
  timer bigint;
begin
  for timer in select id from timers where due <= now() order by due, id limit 1000 for update skip locked loop
    delete from timers where id = timer;
    delete from offers where id = timer;
  end loop;
  return found;
end $$;

-- Fires the timer of a chain, whose id is the number of steps that are left. Returns false after the last step.
create function step() returns boolean language plpgsql as $$
begin
  with fired as (delete from timers where due <= now() returning id)
  insert into timers select id - 1, now() from fired where id > 1;
  return found;
end $$;

create table mails (
  id bigint primary key,
  payload jsonb not null,
  idempotency_key uuid not null default gen_random_uuid(),
  attempts int not null default 0,
  leased_until timestamptz not null default now()
);
create index on mails (leased_until, id);
create table receipts (customer bigint primary key, receipt text not null);

-- As in a module, a job takes two commits: the first begins its lease, and the second stores its result.
create function lease_mail() returns setof mails language plpgsql as $$
begin
  return query update mails set attempts = attempts + 1, leased_until = now() + interval '1 minute'
    where id = (select id from mails where leased_until <= now() order by leased_until, id limit 1 for update skip locked)
    returning *;
end $$;

create function finish_mail(mail bigint, receipt text) returns void language plpgsql as $$
declare
  customer bigint;
begin
  delete from mails where id = mail returning payload ->> 'customer' into strict customer;
  insert into receipts values (customer, receipt);
end $$;
