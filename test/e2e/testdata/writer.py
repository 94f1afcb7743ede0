"""Writes to an SQLite database until it is killed. Usage: writer.py DB REPORT PAUSE PRAGMA...

No statement may fail, although the timeout is 0. Each transaction moves money between accounts, and adds a row to the
table log. Then its number is written to the file REPORT.
"""
import os, random, sqlite3, sys, time

report = os.open(sys.argv[2], os.O_CREAT | os.O_WRONLY, 0o600)
c = sqlite3.connect(sys.argv[1], timeout=0, isolation_level=None)
for s in sys.argv[4:] + ["synchronous=off"]:
    c.execute("pragma " + s).fetchall()
c.execute("begin immediate")
if not c.execute("select 1 from sqlite_master").fetchall():
    c.execute("create table account(id integer primary key, money int, note text)")
    c.execute("create index by_note on account(note)")
    c.execute("create table log(n integer primary key)")
    c.executemany("insert into account values(?, 100, ?)", ((i, str(i * 7919 % 100003) * 20) for i in range(20000)))
c.execute("commit")
while True:
    for _ in range(random.randrange(1, 20)):
        c.execute("begin immediate")
        for _ in range(random.choice((1, 5, 100))):
            a, b, money = random.randrange(20000), random.randrange(20000), random.randrange(50)
            c.execute("update account set money=money-?, note=? where id=?", (money, str(random.random()) * 8, a))
            c.execute("update account set money=money+? where id=?", (money, b))
        n = c.execute("insert into log values(null)").lastrowid
        c.execute("commit")
        os.pwrite(report, b"%12d" % n, 0)
    time.sleep(float(sys.argv[3]) * random.random() * 2)
