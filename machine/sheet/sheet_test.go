package sheet

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
	"coffer/test/testfiles"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

func init() { testvault.UseCheapHashes() }

var (
	disk       = config.Target{Name: "Backup", Disk: "1111", Path: "coffer"}
	secondDisk = config.Target{Name: "Drawer", Disk: "2222", Path: "coffer"}
	bucket     = config.Target{Name: "bucket", URL: "https://s3.example.org/anna"}
	nas        = config.Target{Name: "nas", URL: "sftp://nas/backups"}
)

// cardAt returns a page with a code. Each server has the form OWNER=ADDRESS. A * after the owner means a second server.
func cardAt(code protocol.Code, servers string, targets ...config.Target) Page {
	var known []client.CardServer
	var addresses []string
	for server := range strings.FieldsSeq(servers) {
		owner, address, _ := strings.Cut(server, "=")
		if owner != "" {
			s := client.CardServer{Owner: strings.TrimSuffix(owner, "*"), Address: address}
			copy(s.ID[:], owner)
			known = append(known, s)
		}
		addresses = append(addresses, address)
	}
	return CardPage(client.Card{Address: strings.Join(addresses, ","), Code: code}, known, targets)
}

func TestStale(t *testing.T) {
	key, oldKey := seal.NewKey(), seal.NewKey()
	code, oldCode := protocol.NewCode(), protocol.NewCode()
	now := time.Now()

	keyAt := func(targets ...config.Target) Page { return KeyPage(key, targets) }
	keys := func(pages ...Page) Printed { return Printed{Keys: pages} }
	withPaper := func(targets ...config.Target) Current { return Current{Key: keyAt(targets...), HasPaper: true} }
	withPassword := func(servers string, targets ...config.Target) Current {
		return Current{Key: keyAt(targets...), Card: cardAt(code, servers, targets...)}
	}
	card := func(servers string) Printed { return Printed{Card: cardAt(code, servers, disk)} }
	offline := func(days time.Duration) Printed {
		p := card("Anna=a")
		p.Card.OfflineSince = now.Add(-days * 24 * time.Hour)
		return p
	}
	both := Current{Key: keyAt(disk), Card: cardAt(code, "Anna=a", disk), HasPaper: true}
	onDisk := both
	onDisk.CardOnDisk = true
	const three = "Anna=a Ben=b Cleo=c"

	for _, c := range []struct {
		name    string
		printed Printed
		now     Current
		want    Reasons
	}{
		{"nothing has changed", keys(keyAt(disk)), withPaper(disk), Reasons{}},
		{"no page", Printed{}, withPaper(disk), Reasons{Key: NewKey, Missing: true}},
		{"no page, and no unlock method", Printed{}, Current{Key: keyAt(disk)}, Reasons{Key: NewKey, Missing: true}},
		{"new key", keys(KeyPage(oldKey, nil)), withPaper(disk), Reasons{Key: NewKey, Missing: true}},
		{"a later key is not in use", keys(keyAt(disk), KeyPage(oldKey, nil)), withPaper(disk), Reasons{}},
		{"second disk", keys(keyAt(disk)), withPaper(disk, secondDisk), Reasons{}},
		{"one of two disks is gone", keys(keyAt(disk, secondDisk)), withPaper(secondDisk), Reasons{}},
		{"other disk", keys(keyAt(disk)), withPaper(secondDisk), Reasons{Key: Moved}},
		{"first bucket", keys(keyAt(disk)), withPaper(disk, bucket), Reasons{Key: NoRemoteTarget}},
		{"second online storage", keys(keyAt(bucket)), withPaper(bucket, nas), Reasons{}},
		{"other online storage", keys(keyAt(disk, bucket)), withPaper(disk, nas), Reasons{Key: NoRemoteTarget}},
		{"unknown targets", keys(keyAt()), withPaper(disk), Reasons{}},
		{"unknown targets, and a bucket", keys(keyAt()), withPaper(bucket), Reasons{Key: NoRemoteTarget}},

		{"only a password", card("Anna=a"), withPassword("Anna=a", disk), Reasons{}},
		{"cancel at the card", Printed{}, withPassword("Anna=a", disk), Reasons{Card: NewCard, Missing: true}},
		{"cancel at the card, with a key", keys(keyAt(disk)), both, Reasons{Card: NewCard}},
		{"a disk holds the card", keys(keyAt(disk)), onDisk, Reasons{}},
		{"a disk holds the card, but there is no page", Printed{}, onDisk, Reasons{Key: NewKey, Card: NewCard, Missing: true}},
		{"a disk holds a newer card than the paper", Printed{Keys: []Page{keyAt(disk)}, Card: Page{ID: "old"}}, onDisk, Reasons{Card: NewCard}},
		{"neither page", Printed{}, both, Reasons{Key: NewKey, Card: NewCard, Missing: true}},
		{"another machine has seen the key", card("Anna=a"), both, Reasons{}},
		{"the vault is forgotten", card("Anna=a"), Current{Key: keyAt(disk)}, Reasons{Key: NewKey, Missing: true}},
		{
			"new card", Printed{Card: cardAt(oldCode, "Anna=a", disk)}, withPassword("Anna=a", disk),
			Reasons{Card: NewCard, Missing: true},
		},
		{"card with another disk", card("Anna=a"), withPassword("Anna=a", secondDisk), Reasons{Card: Moved}},
		{"card without the bucket", card("Anna=a"), withPassword("Anna=a", disk, bucket), Reasons{Card: NoRemoteTarget}},

		{"the founder's card", card("Anna=a"), withPassword(three, disk), Reasons{Card: FewFriends}},
		{"a fourth friend", card(three), withPassword(three+" Dora=d", disk), Reasons{}},
		{"two friends have left", card(three), withPassword("Anna=a Dora=d Emil=e", disk), Reasons{Card: FewFriends}},
		{"new addresses", card(three), withPassword("Anna=x Ben=y Cleo=z", disk), Reasons{}},
		{"typed addresses", card("=a =b"), withPassword(three, disk), Reasons{}},
		{"another spelling of the address", card("=a"), withPassword("Anna=x", disk), Reasons{}},

		{"the only server has left", card("Anna=a"), withPassword("Ben=b", disk), Reasons{Card: ServersOffline}},
		{"the only server is replaced", card("Anna=a"), withPassword("Anna*=x", disk), Reasons{Card: ServersOffline}},
		{"a new server has the old address", card("Anna=a"), withPassword("Anna*=a", disk), Reasons{}},
		{"one of three is replaced", card(three), withPassword("Anna*=x Ben=b Cleo=c", disk), Reasons{}},

		{"offline for 29 days", offline(29), withPassword("Anna=x", disk), Reasons{}},
		{"offline for 30 days", offline(30), withPassword("Anna=x", disk), Reasons{Card: ServersOffline}},
		{"offline without a better address", offline(30), withPassword("Anna=a", disk), Reasons{}},
	} {
		c.now.Time = now
		if got := Stale(c.printed, c.now); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

// The number changes with each fact on the page, but not with the order of the targets.
func TestNumber(t *testing.T) {
	key, err := seal.KeyFromBytes(make([]byte, seal.KeySize))
	testfiles.Must(t, err)
	otherKey, err := seal.KeyFromBytes([]byte(strings.Repeat("k", seal.KeySize)))
	testfiles.Must(t, err)
	code, otherCode := protocol.CardHalf(key.Bytes()), protocol.CardHalf(otherKey.Bytes())

	seen := make(map[string]bool)
	for _, page := range []Page{
		KeyPage(key, []config.Target{disk}),
		KeyPage(key, []config.Target{secondDisk}),
		KeyPage(key, []config.Target{disk, bucket}),
		KeyPage(otherKey, []config.Target{disk}),
		cardAt(code, "Anna=a", disk),
		cardAt(code, "Anna=b", disk),
		cardAt(code, "Anna=a Ben=b", disk),
		cardAt(otherCode, "Anna=a", disk),
	} {
		number := page.Number()
		if len(number) != 6 || seen[number] {
			t.Errorf("%+v has the number %s", page, number)
		}
		seen[number] = true
	}
	if !seen[KeyPage(key, []config.Target{bucket, disk}).Number()] {
		t.Error("the order of the targets changes the number")
	}
}

func TestDescribe(t *testing.T) {
	for want, target := range map[string]config.Target{
		`The disk "Backup", folder coffer`: disk,
		`The disk "Stick"`:                 {Name: "Stick", Disk: "3333", Path: "."},
		"The folder /mnt/nas/coffer":       {Name: "nas", Path: "/mnt/nas/coffer"},
		"https://s3.example.org/anna":      bucket,
		"rclone:drive:backups":             {Name: "backups", URL: "rclone:drive:backups"},

		`The cloud drive that rclone calls "nas"`:                 {Name: "secret", URL: `rclone:nas,pass="a:secret":backups`},
		"A cloud drive that rclone reaches with your own options": {Name: "secret", URL: "rclone::sftp,pass=secret:backups"},
		"A place whose address is only in your settings":          {Name: "nas", URL: "sftp://anna:secret@nas/backups"},
	} {
		if got := Describe(target); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// newMachine returns a machine with key and a folder as its target.
func newMachine(t *testing.T, key seal.Key) *machine.Machine {
	t.Helper()
	dir := t.TempDir()
	settings := &config.Settings{StateDir: dir, CacheDir: dir, Targets: []config.Target{{Name: "folder", Path: t.TempDir()}}}
	ring := keyring.InMemory(keyring.Profile{}, key)
	m, err := machine.New(filepath.Join(dir, "coffer.toml"), settings, ring, machine.Options{})
	testfiles.Must(t, err)
	return m
}

// A damaged record is a failure that names the file. One confirmed page ends it.
func TestDamagedRecord(t *testing.T) {
	key := seal.NewKey()
	m := newMachine(t, key)
	testfiles.Must(t, os.WriteFile(filepath.Join(m.Settings.StateDir, recordFile), []byte(`{"keys": [{"id`), 0o600))
	if f := Problems(m); len(f) != 1 || f[0].Severity != problem.Error || !strings.Contains(f[0].Text, "sheet.json is damaged") {
		t.Errorf("got %+v", f)
	}

	testfiles.Must(t, RecordKeyWithoutTargets(m.Settings.StateDir, key))
	if f := Problems(m); len(f) != 0 {
		t.Errorf("got %+v", f)
	}
}

// A key without targets keeps the targets that the owner has on paper.
func TestRecordKeyWithoutTargets(t *testing.T) {
	dir, key, next := t.TempDir(), seal.NewKey(), seal.NewKey()
	targets := []config.Target{bucket}
	testfiles.Must(t, RecordKey(dir, KeyPage(key, targets)))

	for _, key := range []seal.Key{key, next} {
		testfiles.Must(t, RecordKeyWithoutTargets(dir, key))
		printed, err := recordIn(dir).Read()
		testfiles.Must(t, err)
		if got := Stale(printed, Current{Key: KeyPage(key, targets), HasPaper: true}); got != (Reasons{}) {
			t.Errorf("got %+v", got)
		}
	}
}

// The 30 days start when no server responds at a printed address, and end when one does.
func TestRecordReachability(t *testing.T) {
	ctx, key := t.Context(), seal.NewKey()
	m := newMachine(t, key)
	server := testvault.New(t, 0).NewServer()
	v := keyring.Vault(m.Settings.StateDir, key)
	_, err := v.Join(ctx, server.Pairing(), "Anna", false)
	testfiles.Must(t, err)
	set, err := v.Register(ctx, "right", false)
	testfiles.Must(t, err)

	// check looks at the vault, and returns the record as it is a month later.
	check := func() (offline bool, reason Reason) {
		t.Helper()
		_, err := v.Check(ctx)
		testfiles.Must(t, err)
		testfiles.Must(t, RecordReachability(m))
		printed, err := recordIn(m.Settings.StateDir).Read()
		testfiles.Must(t, err)

		now := CurrentPages(m)
		now.Time = now.Time.Add(maxOffline)
		return !printed.Card.OfflineSince.IsZero(), Stale(printed, now).Card
	}

	testfiles.Must(t, RecordCard(m.Settings.StateDir, CardPageOf(m, set.Card)))
	server.Stop()
	if offline, reason := check(); !offline || reason != "" {
		t.Errorf("the server is off: %v, %q", offline, reason)
	}
	server.Start()
	if offline, reason := check(); offline || reason != "" {
		t.Errorf("the server is back: %v, %q", offline, reason)
	}

	moved := CardPageOf(m, set.Card)
	moved.Servers[0].Address = "old.example.org"
	testfiles.Must(t, RecordCard(m.Settings.StateDir, moved))
	if _, reason := check(); reason != ServersOffline {
		t.Errorf("the server has moved: %q", reason)
	}
}
