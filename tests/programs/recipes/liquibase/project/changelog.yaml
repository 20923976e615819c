databaseChangeLog:
  - changeSet:
      id: tables
      author: test
      changes:
        - createTable:
            tableName: customer
            remarks: People who buy
            columns:
              - column: {name: id, type: bigint, autoIncrement: true, constraints: {primaryKey: true}}
              - column: {name: name, type: varchar(40), constraints: {nullable: false}}
              - column: {name: email, type: varchar(80), remarks: For receipts}
              - column: {name: joined, type: timestamp with time zone, defaultValueComputed: now()}
        - createTable:
            tableName: purchase
            columns:
              - column: {name: id, type: uuid, defaultValueComputed: gen_random_uuid()}
              - column: {name: customer_id, type: bigint}
              - column: {name: total, type: "decimal(10,2)", defaultValueNumeric: 0, constraints: {nullable: false}}
              - column: {name: receipt, type: bytea}
        - addPrimaryKey: {tableName: purchase, columnNames: id}
        - addUniqueConstraint: {tableName: customer, columnNames: email, constraintName: customer_email}
        - addForeignKeyConstraint:
            constraintName: purchase_buyer
            baseTableName: purchase
            baseColumnNames: customer_id
            referencedTableName: customer
            referencedColumnNames: id
            onDelete: CASCADE
        - createIndex:
            tableName: purchase
            indexName: purchase_customer
            columns:
              - column: {name: customer_id}
              - column: {name: total, descending: true}
        - createSequence: {sequenceName: ticket, startValue: 100, incrementBy: 5}
  - changeSet:
      id: rows
      author: test
      preConditions:
        - tableExists: {tableName: customer}
        - indexExists: {indexName: purchase_customer}
        - foreignKeyConstraintExists: {foreignKeyName: purchase_buyer, foreignKeyTableName: purchase}
        - primaryKeyExists: {tableName: purchase}
        - sequenceExists: {sequenceName: ticket}
      changes:
        - loadUpdateData: {tableName: customer, file: customers.csv, primaryKey: id}
        - sql: INSERT INTO purchase (customer_id, total) VALUES (1, 12.5)
        - modifyDataType: {tableName: purchase, columnName: total, newDataType: "decimal(12,2)"}
  - changeSet:
      id: tag
      author: test
      changes:
        - tagDatabase: {tag: first}
  - changeSet:
      id: alter
      author: test
      changes:
        - renameColumn: {tableName: customer, oldColumnName: name, newColumnName: full_name}
        - addNotNullConstraint: {tableName: customer, columnName: email, defaultNullValue: unknown}
        - createView:
            viewName: spending
            selectQuery: >-
              SELECT full_name, sum(total) FROM customer c JOIN purchase ON customer_id = c.id GROUP BY full_name
