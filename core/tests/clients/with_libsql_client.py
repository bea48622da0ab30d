"""Drives Python's libsql-client, which needs /v1 or a WebSocket. Arguments: the URL and the token."""

import sys

import libsql_client

with libsql_client.create_client_sync(sys.argv[1], auth_token=sys.argv[2]) as client:
    client.batch(["CREATE TABLE t (x UNIQUE)", ("INSERT INTO t VALUES (?)", [4])])
    try:
        client.execute("INSERT INTO t VALUES (4)")
    except libsql_client.LibsqlError as error:
        assert error.code.startswith("SQLITE_CONSTRAINT"), error
    assert client.execute("SELECT sum(x) FROM t").rows[0][0] == 4
