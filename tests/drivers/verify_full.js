// node-postgres as an application on another host uses it. Everything is said by the variables of libpq.
const { Client } = require('pg');

(async () => {
  const client = new Client({ ssl: { ca: require('fs').readFileSync(process.env.PGSSLROOTCERT), rejectUnauthorized: true } });
  await client.connect();
  const { rows } = await client.query({ text: 'SELECT current_user, count(*) FROM visit', rowMode: 'array' });
  console.log(rows[0].join(' '));
  await client.end();
})();
