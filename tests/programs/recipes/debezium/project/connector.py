"""The configuration of the connector."""

import os

PROPERTIES = {
    "name": "shop",
    "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
    "plugin.name": "pgoutput",
    "database.hostname": os.environ["PGHOST"],
    "database.port": os.environ["PGPORT"],
    "database.user": os.environ["PGUSER"],
    "database.password": "unused",
    "database.dbname": os.environ["PGDATABASE"],
    "topic.prefix": "shop",
    "decimal.handling.mode": "string",
    "tombstones.on.delete": "false",
    "skipped.operations": "none",
    "converter.schemas.enable": "false",
    "offset.storage": "org.apache.kafka.connect.storage.FileOffsetBackingStore",
    "offset.storage.file.filename": "offsets.dat",
    "offset.flush.interval.ms": "0",
    "errors.max.retries": "0",
}
