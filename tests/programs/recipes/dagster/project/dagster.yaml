storage:
  postgres:
    postgres_url:
      env: DATABASE_URL
telemetry:
  enabled: false
