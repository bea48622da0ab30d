"""Uses a pooled connection of SQLAlchemy after a quiet minute. Arguments: the URL and the token."""

import sys
import time

from sqlalchemy import create_engine, text

scheme, address = sys.argv[1].split("://")
url = f"sqlite+libsql://{address}?secure={scheme == 'https'}"
engine = create_engine(url, connect_args={"auth_token": sys.argv[2]})
with engine.begin() as connection:
    connection.execute(text("CREATE TABLE t (x)"))
for rows, pause in [(1, 65), (2, 0)]:
    with engine.begin() as connection:
        connection.execute(text("INSERT INTO t VALUES (:x)"), {"x": rows})
    with engine.connect() as connection:
        assert connection.scalar(text("SELECT count(*) FROM t")) == rows
    time.sleep(pause)
