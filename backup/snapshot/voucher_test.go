package snapshot

import (
	"testing"
	"time"

	"coffer/backup/internal/pack"
	"coffer/backup/tree"
)

func TestVoucher(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2040, 3, n, 0, 0, 0, 0, time.UTC) }
	first := predecessor{ID: pack.Name{1}, Until: day(3), Stolen: day(2)}
	second := predecessor{ID: pack.Name{2}, Until: day(7), Stolen: day(6)}
	third := pack.Name{3}

	root := tree.Entry{Name: "root", Type: tree.Dir}
	encode := func(settings string) []byte {
		s := &Snapshot{Time: day(1), Root: root, Settings: []byte(settings), machineID: first.ID}
		payload, err := s.encode()
		if err != nil {
			t.Fatal(err)
		}
		return payload
	}
	honest := encode("honest")

	for _, tt := range []struct {
		name    string
		reader  pack.Name
		payload []byte
		mac     []byte
		stored  time.Time
		belongs bool
	}{
		{"before the theft", third, honest, nil, day(1), true},
		{"no voucher", third, honest, nil, day(4), false},
		{"own voucher", third, honest, voucherMAC(third, honest), day(8), true},
		{"voucher of a predecessor", third, honest, voucherMAC(second.ID, honest), day(4), true},
		{"voucher of the first attacker", third, honest, voucherMAC(first.ID, honest), day(4), false},
		{"voucher of the second attacker", third, honest, voucherMAC(second.ID, honest), day(7), false},
		{"voucher of another snapshot", third, encode("forged"), voucherMAC(third, honest), day(8), false},
		{"reader without a machine ID", pack.Name{}, honest, voucherMAC(pack.Name{}, honest), day(8), false},
	} {
		payload, err := withVoucher(tt.payload, tt.mac)
		if err != nil {
			t.Fatal(err)
		}
		s, err := decodeSnapshot(pack.Name{9}, payload)
		if err != nil {
			t.Fatal(err)
		}
		s.setUploadTime(tt.stored)

		if got := s.belongsTo(tt.reader, []predecessor{first, second}); got != tt.belongs {
			t.Errorf("%s: belongs = %v, want %v", tt.name, got, tt.belongs)
		}
	}
}
