-- The first init script. It creates the application's role.
\set role `printenv CHART_USER`
\set password `cat /secrets/password`
SET password_encryption = 'scram-sha-256';
SET log_statement = none;
SET log_min_duration_statement = -1;
SET log_min_error_statement = panic;
CREATE ROLE :"role" LOGIN PASSWORD :'password';
ALTER DATABASE :"DBNAME" OWNER TO :"role";
