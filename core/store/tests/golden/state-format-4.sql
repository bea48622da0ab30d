CREATE TABLE alarms (
        member INTEGER NOT NULL,
        alarm INTEGER NOT NULL,
        PRIMARY KEY (member, alarm)
    ) WITHOUT ROWID;
