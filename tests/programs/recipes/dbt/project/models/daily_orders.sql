{{ config(materialized='table') }}
select created, count(*) as orders, sum(amount) as amount
from {{ ref('customer_orders') }}
group by created
