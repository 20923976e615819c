{{ config(materialized='view') }}
select o.id, c.label as customer, o.amount, o.created
from {{ ref('orders') }} o
join {{ ref('customers') }} c on c.id = o.id
where o.id < {{ var('orders', 0) }}
