package main

import (
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"testing"

	"coffer/test/testuser"
)

// makeSource returns a machine whose home folder contains the files of a workload:
//
//	large     90 files of incompressible bytes, 2 GiB in all
//	small     100,000 files of 1 to 16 KiB, half of them text
//	tree      the sources of the Go distribution
//	big       one file of 4 GiB
//	database  an SQLite database with 100,000 rows of 1 kB
//	cloud     60 photos of 4 MB, and 5,000 files of 4 kB in folders of 250
func makeSource(t *testing.T, workload string) *testuser.Machine {
	m, random := testuser.New(t), rand.NewChaCha8([32]byte{})
	write := func(name string, size int64) {
		f, err := os.Create(m.Path(name))
		must(t, err)
		defer f.Close()
		_, err = io.CopyN(f, random, size)
		must(t, err)
	}

	switch workload {
	case "large":
		for i := range int(90 * *scale) {
			write(fmt.Sprintf("%03d.bin", i), 2<<30/90)
		}
	case "small":
		for i := range int(100_000 * *scale) {
			data := make([]byte, 1<<10+random.Uint64()%(15<<10))
			random.Read(data)
			if i%2 == 0 { // hexadecimal digits can be compressed
				data = fmt.Appendf(nil, "%x", data[:len(data)/2])
			}
			m.Write(fmt.Sprintf("%03d/%05d", i/250, i), string(data))
		}
	case "tree":
		testuser.New(t, os.Environ()...).Sh(`cp -r --no-preserve=mode "$(go env GOROOT)/src/." ` + m.Home)
	case "cloud":
		for i := range int(60 * *scale) {
			write(fmt.Sprintf("%03d.jpg", i), 4e6)
		}
		for i := range int(5000 * *scale) {
			data := make([]byte, 4e3)
			random.Read(data)
			m.Write(fmt.Sprintf("%02d/%04d.doc", i/250, i), string(data))
		}
	case "big":
		write("big", int64(4<<30**scale))
	case "database":
		m.Must("sqlite3", "app.db", fmt.Sprintf(`pragma journal_mode=wal;
			create table t(id integer primary key, text);
			insert into t(text) select hex(randomblob(490)) from generate_series(1, %d)`, int(100_000**scale)))
	default:
		t.Fatalf("unknown workload %q", workload)
	}
	return m
}
