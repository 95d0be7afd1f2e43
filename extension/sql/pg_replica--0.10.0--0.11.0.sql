-- Complain if the script is sourced in psql rather than run by ALTER EXTENSION.
\echo Use "ALTER EXTENSION pg_replica UPDATE TO '0.11.0'" to load this file. \quit
