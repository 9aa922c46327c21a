-- The tables and the transactions of module.ts, for PostgreSQL. The functions run at the level "read committed".
-- They take their locks in a fixed order, so they never deadlock. For that, an order must list its items in order.

-- The free space of `fillfactor` lets an update stay in its page, so that the indexes need not change.
create table warehouses (
  warehouse int primary key,
  name text, street1 text, street2 text, city text, state text, zip text,
  tax int, paid bigint
) with (fillfactor = 10);

create table districts (
  warehouse int, district int,
  name text, street1 text, street2 text, city text, state text, zip text,
  tax int, paid bigint, next_order int,
  primary key (warehouse, district)
) with (fillfactor = 10);

create table customers (
  warehouse int, district int, customer int,
  first text, middle text, last text, street1 text, street2 text, city text, state text, zip text, phone text,
  since timestamptz, credit text, credit_limit bigint, discount int,
  balance bigint, paid bigint, payments int, deliveries int, notes text,
  primary key (warehouse, district, customer)
) with (fillfactor = 80);
create index on customers (warehouse, district, last, first);

create table history (
  id bigserial primary key,
  warehouse int, district int, customer int, at timestamptz, amount bigint, notes text
);

create table orders (
  warehouse int, district int, number int,
  customer int, entered timestamptz, carrier int, lines int,
  primary key (warehouse, district, number)
);
create index on orders (warehouse, district, customer, number);

create table undelivered (warehouse int, district int, number int, primary key (warehouse, district, number));

create table lines (
  warehouse int, district int, number int, line int,
  item int, supplier int, delivered timestamptz, quantity int, amount int, label text,
  primary key (warehouse, district, number, line)
);

create table items (item int primary key, name text, price int, notes text);

create table stock (
  warehouse int, item int,
  quantity int, labels text[], sold bigint, orders int, notes text,
  primary key (warehouse, item)
) with (fillfactor = 80);

create function filler(length int) returns text language sql immutable return repeat('x', length);

create function fill_stock(_warehouse int, _part int) returns void language sql as $$
  insert into items
    select item, filler(19), 100 + item % 9900, filler(38)
    from generate_series(_part * 1000 + 1, (_part + 1) * 1000) item where _warehouse = 1;
  insert into stock
    select _warehouse, item, 10 + item % 91, array_fill(filler(24), array[10]), 0, 0, filler(38)
    from generate_series(_part * 1000 + 1, (_part + 1) * 1000) item;
$$;

create function fill_district(_warehouse int, _district int) returns void language sql as $$
  insert into warehouses
    values (_warehouse, filler(8), filler(15), filler(15), filler(15), filler(2), filler(9), 10, 0)
    on conflict do nothing;
  insert into districts
    values (_warehouse, _district, filler(8), filler(15), filler(15), filler(15), filler(2), filler(9), 10, 0, 301);
  insert into customers
    select _warehouse, _district, number, 'first' || 1000 + number, 'OE', 'last' || number % 100,
      filler(15), filler(15), filler(15), filler(2), filler(9), filler(16),
      now(), case when number % 10 = 0 then 'BC' else 'GC' end, 5000000, 5, 0, 0, 0, 0, filler(400)
    from generate_series(1, 300) number;
  insert into orders
    select _warehouse, _district, number, number, now(), case when number <= 210 then 1 end, 10
    from generate_series(1, 300) number;
  insert into undelivered select _warehouse, _district, generate_series(211, 300);
  insert into lines
    select _warehouse, _district, number, line, 10 * number + line, _warehouse, null, 5, 100, filler(24)
    from generate_series(1, 300) number, generate_series(1, 10) line order by number, line;
$$;

create function find_customer(_warehouse int, _district int, _customer int, _last text)
returns int language plpgsql stable as $$
declare
  namesakes int[];
begin
  if _last is null then return _customer; end if;
  select array_agg(customer order by first) into namesakes
    from customers where (warehouse, district, last) = (_warehouse, _district, _last);
  return namesakes[cardinality(namesakes) / 2 + 1];
end $$;

create function new_order(_warehouse int, _district int, _customer int, _items int[], _quantities int[])
returns bigint language plpgsql as $$
declare
  _number int;
  _price int;
  _label text;
  percent int;
  total bigint = 0;
begin
  select 100 + tax - discount into percent
    from warehouses join customers using (warehouse)
    where (warehouse, district, customer) = (_warehouse, _district, _customer);
  update districts set next_order = next_order + 1 where (warehouse, district) = (_warehouse, _district)
    returning next_order - 1, percent + tax into _number, percent;
  insert into orders values (_warehouse, _district, _number, _customer, now(), null, cardinality(_items));
  insert into undelivered values (_warehouse, _district, _number);

  for n in 1 .. cardinality(_items) loop
    select price into _price from items where item = _items[n];
    if not found then raise 'no such item'; end if;
    update stock
      set quantity = quantity - _quantities[n] + case when quantity < _quantities[n] + 10 then 91 else 0 end,
        sold = sold + _quantities[n], orders = orders + 1
      where (warehouse, item) = (_warehouse, _items[n])
      returning labels[_district] into _label;
    insert into lines values
      (_warehouse, _district, _number, n, _items[n], _warehouse, null, _quantities[n], _quantities[n] * _price, _label);
    total = total + _quantities[n] * _price;
  end loop;
  return total * percent / 100;
end $$;

-- All payments of a warehouse compete for its row, so they lock that row last.
create function payment(_warehouse int, _district int, _customer int, _last text, _amount bigint)
returns bigint language plpgsql as $$
declare
  _balance bigint;
  _notes text;
begin
  _customer = find_customer(_warehouse, _district, _customer, _last);
  update customers
    set balance = balance - _amount, paid = paid + _amount, payments = payments + 1,
      notes = case when credit = 'BC' then left(_amount || ' ' || notes, 500) else notes end
    where (warehouse, district, customer) = (_warehouse, _district, _customer)
    returning balance into _balance;
  update districts set paid = paid + _amount where (warehouse, district) = (_warehouse, _district)
    returning name into _notes;
  update warehouses set paid = paid + _amount where warehouse = _warehouse
    returning name || ' ' || _notes into _notes;
  insert into history (warehouse, district, customer, at, amount, notes)
    values (_warehouse, _district, _customer, now(), _amount, _notes);
  return _balance;
end $$;

create function delivery(_warehouse int, _carrier int) returns bigint language plpgsql as $$
declare
  _number int;
  _customer int;
  _amount bigint;
  total bigint = 0;
begin
  for _district in 1 .. 10 loop
    select number into _number from undelivered where (warehouse, district) = (_warehouse, _district)
      order by number limit 1 for update;
    continue when not found;
    delete from undelivered where (warehouse, district, number) = (_warehouse, _district, _number);
    update orders set carrier = _carrier where (warehouse, district, number) = (_warehouse, _district, _number)
      returning customer into _customer;
    with changed as (
      update lines set delivered = now() where (warehouse, district, number) = (_warehouse, _district, _number)
        returning amount
    ) select sum(amount) into _amount from changed;
    update customers set balance = balance + _amount, deliveries = deliveries + 1
      where (warehouse, district, customer) = (_warehouse, _district, _customer);
    total = total + _amount;
  end loop;
  return total;
end $$;

create function order_status(_warehouse int, _district int, _customer int, _last text)
returns setof lines language plpgsql stable as $$
declare
  _number int;
begin
  _customer = find_customer(_warehouse, _district, _customer, _last);
  select max(number) into _number
    from orders where (warehouse, district, customer) = (_warehouse, _district, _customer);
  return query select * from lines where (warehouse, district, number) = (_warehouse, _district, _number) order by line;
end $$;

create function stock_level(_warehouse int, _district int, _threshold int) returns bigint language plpgsql stable as $$
declare
  _next int;
  recent int[];
begin
  select next_order into _next from districts where (warehouse, district) = (_warehouse, _district);
  select array_agg(item) into recent
    from lines where (warehouse, district) = (_warehouse, _district) and number between _next - 20 and _next - 1;
  return (select count(*) from stock where warehouse = _warehouse and item = any (recent) and quantity < _threshold);
end $$;
