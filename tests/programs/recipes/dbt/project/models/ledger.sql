{{ config(materialized='incremental', unique_key='id') }}
select id, customer, amount, {{ var('orders', 0) }} as build
from {{ ref('customer_orders') }}
{% if is_incremental() %}
where id >= (select max(id) from {{ this }})
{% endif %}
