package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/cluster"
	"coffer/vault/internal/worldtest"
	"coffer/vault/protocol"
)

func TestMain(m *testing.M) { worldtest.Main(m) }

// testCluster is a cluster of three servers, named a, b and c, that admits the users of an app.
type testCluster struct {
	*worldtest.World
	*worldtest.App
	keys    string
	servers map[string]*testvault.Server
}

// newTestCluster marks the test as slow and parallel, and starts a cluster.
func newTestCluster(t *testing.T) *testCluster {
	need.Slow(t)
	t.Parallel()
	return startCluster(t)
}

func startCluster(t *testing.T) *testCluster {
	w := &worldtest.World{Vault: worldtest.NewVault(t, 0), T: t}
	c := &testCluster{World: w, App: worldtest.NewUnpinnedApp(w), keys: t.TempDir(), servers: make(map[string]*testvault.Server)}

	servers := c.launch("a", "b", "c")
	w.Must(cluster.Create(t.Context(), c.keys, servers))
	w.Must(cluster.Create(t.Context(), c.keys, servers))
	c.Group = c.inspect().Group
	return c
}

// launch starts new servers for these names.
func (c *testCluster) launch(names ...string) (all []cluster.Server) {
	for _, name := range names {
		c.servers[name] = c.NewServer()
		c.AdmitAt(10, c.servers[name])
		all = append(all, cluster.Server{Name: name, Pairing: c.servers[name].Pairing()})
	}
	return all
}

func (c *testCluster) inspect() *cluster.Status {
	status, err := cluster.Inspect(c.T.Context(), c.keys)
	c.Must(err)
	return status
}

func (c *testCluster) wantCoverage(want protocol.Coverage) {
	c.T.Helper()
	s := c.inspect()
	if got := (protocol.Coverage{Former: s.Former, NoSpare: s.NoSpare, Stranded: s.Stranded}); got != want || !s.Counted {
		c.T.Fatalf("got %+v, want %+v", s, want)
	}
}

func (c *testCluster) wantDependents(s *testvault.Server, want int) {
	c.T.Helper()
	c.Eventually("the former server counts its dependents", func() error {
		if got, err := s.Dependents(c.T.Context()); got != want || err != nil {
			return fmt.Errorf("got %d, %v, want %d", got, err, want)
		}
		return nil
	})
}

// recovers types the right password on a new phone, which knows only the first membership.
func (c *testCluster) recovers(card client.Card) error {
	recovery, err := client.FindInApp(c.T.Context(), card, c.Ticket, c.Pinned)
	if err == nil {
		_, err = c.Try(recovery, "right")
	}
	return err
}

// The first operator key has signed all invitations, so only its replacement ends any.
func TestNewKeyReportsEndedInvitations(t *testing.T) {
	c := newTestCluster(t)
	invite := func(name string) client.Card {
		invitation, err := cluster.Invite(t.Context(), c.keys, name)
		c.Must(err)
		return *invitation
	}
	replaceKey := func(name string) (ended []string) {
		o := cluster.ReplaceOptions{NewKeys: true, InvitationsEnded: func(names []string) { ended = names }}
		c.Must(cluster.Replace(t.Context(), c.keys, []cluster.Server{{Name: name, Pairing: c.servers[name].Pairing()}}, o))
		return ended
	}
	c.Join(c.NewLaptop(), invite("Ben"))
	invite("Anna")

	if ended := replaceKey("b"); ended != nil {
		t.Errorf("another operator's key ends the invitations of %q", ended)
	}
	if ended := replaceKey("a"); !slices.Equal(ended, []string{"Anna", "Ben"}) {
		t.Errorf("got %q", ended)
	}
}

func TestInvite(t *testing.T) {
	c := newTestCluster(t)
	invitation, err := cluster.Invite(t.Context(), c.keys, "Anna")
	c.Must(err)
	laptop := c.NewLaptop()
	if joined := c.Join(laptop, *invitation); joined.IsMember {
		t.Error("an invitation has made its user a member")
	}
	c.WantRecovers(laptop, c.Register(laptop, "right"), "right")

	c.servers["a"].Stop()
	c.servers["b"].Stop()
	if _, err := cluster.Invite(t.Context(), c.keys, "Ben"); err == nil {
		t.Error("got an invitation that only one server knows")
	}
}

func TestReplacementCountsDormantUsers(t *testing.T) {
	c := newTestCluster(t)
	ctx := t.Context()
	active, dormant := c.NewPhone(), c.NewPhone()
	c.Register(active, "right")
	card := c.Register(dormant, "right")
	c.wantCoverage(protocol.Coverage{})

	oldC := c.servers["c"]
	c.Must(cluster.Replace(ctx, c.keys, c.launch("c"), cluster.ReplaceOptions{}))
	c.wantCoverage(protocol.Coverage{Former: 2, NoSpare: 2})
	c.wantDependents(oldC, 2)
	c.WaitWorking(active, 3)
	c.wantDependents(oldC, 1)

	// The counts come from the ledger, so they survive a restart.
	for _, s := range c.servers {
		s.Stop()
		s.Start()
	}
	c.wantCoverage(protocol.Coverage{Former: 1, NoSpare: 1})

	oldB := c.servers["b"]
	newB := c.launch("b")
	for _, abandon := range []*uint64{nil, new(uint64(0))} {
		err := cluster.Replace(ctx, c.keys, newB, cluster.ReplaceOptions{Abandon: abandon})
		if strands, ok := errors.AsType[*cluster.StrandingError](err); !ok || strands.Passwords != 1 {
			t.Fatalf("the second replacement: %v", err)
		}
	}
	c.Must(cluster.Replace(ctx, c.keys, newB, cluster.ReplaceOptions{Abandon: new(uint64(1))}))
	c.wantCoverage(protocol.Coverage{Former: 2, NoSpare: 1, Stranded: 1})
	if err := c.recovers(card); !errors.Is(err, client.ErrKeyLost) {
		t.Fatalf("a stranded password: %v", err)
	}

	// The old server has kept its keys, so the replacement can be undone.
	back := []cluster.Server{{Name: "b", Pairing: oldB.Pairing()}}
	c.Must(cluster.Replace(ctx, c.keys, back, cluster.ReplaceOptions{}))
	c.Must(c.recovers(card))
}

func checkNoKeys(s *testvault.Server) error {
	if files, err := filepath.Glob(filepath.Join(s.Dir, "keys", "*", "*")); len(files) > 0 || err != nil {
		return fmt.Errorf("the server has the keys %q: %v", files, err)
	}
	return nil
}

// Neither a former server nor one that was down during a deletion keeps the key of an old password.
func TestOldKeysAreDestroyed(t *testing.T) {
	c := newTestCluster(t)
	phone := c.NewPhone()
	c.Register(phone, "right")

	former := c.servers["c"]
	c.Must(cluster.Replace(t.Context(), c.keys, c.launch("c"), cluster.ReplaceOptions{}))
	c.WaitWorking(phone, 3)
	former.Stop()
	former.RetireEvery = 100 * time.Millisecond
	former.Start()
	c.Eventually("the former server destroys its key", func() error { return checkNoKeys(former) })

	// This server misses the request of the phone.
	testvault.Refuse(c.servers["a"], protocol.PathPut, protocol.Refusal{Reason: protocol.Busy})
	c.Eventually("the servers have a leader", func() error {
		if !c.servers["b"].Status().HasLeader || !c.servers["c"].Status().HasLeader {
			return errors.New("none")
		}
		return nil
	})
	c.Must(phone.Delete(t.Context()))
	c.Eventually("the deletion reaches the third server", func() error { return checkNoKeys(c.servers["a"]) })
}

// The operator must agree before a replacement strands a password, and also if no server can tell whether it does. A
// server that is down may never return, so it does not count as a spare.
func TestStrandingNeedsConsent(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	ctx := t.Context()
	c.Register(c.NewPhone(), "right")

	c.servers["a"].Stop()
	oldB := c.servers["b"]
	newB := c.launch("b")
	for _, abandon := range []*uint64{nil, new(uint64(0))} {
		err := cluster.Replace(ctx, c.keys, newB, cluster.ReplaceOptions{Abandon: abandon})
		if !errors.As(err, new(*cluster.StrandingError)) {
			t.Fatalf("while another server is down: %v", err)
		}
	}

	// Replacing the server that is down strands nothing.
	c.Must(cluster.Replace(ctx, c.keys, c.launch("a"), cluster.ReplaceOptions{}))

	c.servers["a"].Stop()
	oldB.Stop()
	c.servers["c"].Stop()
	if err := cluster.Replace(ctx, c.keys, newB, cluster.ReplaceOptions{}); !errors.Is(err, cluster.ErrCoverageUnknown) {
		t.Errorf("while all servers are down: %v", err)
	}
}

func TestPhonesFollowSignedChanges(t *testing.T) {
	c := newTestCluster(t)
	ctx := t.Context()
	phone := c.NewPhone()
	card := c.Register(phone, "right")
	loseKey := func(name string) {
		files, err := filepath.Glob(filepath.Join(c.keys, name+"-*.key"))
		c.Must(err)
		for _, file := range files {
			c.Must(os.Remove(file))
		}
	}

	loseKey("a")
	same := []cluster.Server{{Name: "a", Pairing: c.servers["a"].Pairing()}}
	if err := cluster.Replace(ctx, c.keys, same, cluster.ReplaceOptions{}); !errors.Is(err, cluster.ErrNoOperatorKey) {
		t.Fatalf("without the operator key: %v", err)
	}
	c.Must(cluster.Replace(ctx, c.keys, same, cluster.ReplaceOptions{NewKeys: true}))
	c.wantCoverage(protocol.Coverage{})

	c.Must(cluster.Add(ctx, c.keys, c.launch("d", "e")))
	c.WaitWorking(phone, 5)
	if status := c.inspect(); status.Threshold != 3 || status.Membership != 3 || c.Check(phone).Password.Needed != 3 {
		t.Errorf("after two changes: %+v", status)
	}
	c.Must(c.recovers(card))
	c.Eventually("a new phone signs up", func() error { return c.SignUp(c.NewPhone()) })

	for _, name := range []string{"a", "b", "c"} {
		loseKey(name)
	}
	if err := cluster.Add(ctx, c.keys, c.launch("f")); err == nil || !strings.Contains(err.Error(), "needs 3 operator keys") {
		t.Errorf("with a minority of the keys: %v", err)
	}
}

func TestClusterRefusesMistakes(t *testing.T) {
	c := newTestCluster(t)
	ctx := t.Context()
	pairing := func(name, server string) []cluster.Server {
		return []cluster.Server{{Name: name, Pairing: c.servers[server].Pairing()}}
	}
	wrongCode := c.launch("x")
	wrongCode[0].Pairing.Code = protocol.NewCode()
	taken := c.launch("y")
	taken[0].Name = "a"

	for want, err := range map[string]error{
		"does not recognize this code": cluster.Add(ctx, c.keys, wrongCode),
		"one of these names":           cluster.Add(ctx, c.keys, taken),
		"exactly one name":             cluster.Add(ctx, c.keys, pairing("d", "b")),
		"no server named":              cluster.Replace(ctx, c.keys, c.launch("z"), cluster.ReplaceOptions{}),
		"already holds a cluster":      cluster.Create(ctx, c.keys, c.launch("p", "q", "r")),
		"belongs to another vault":     cluster.Create(ctx, t.TempDir(), append(pairing("c", "c"), c.launch("s", "t")...)),
		"needs 3 to 7 servers, not":    cluster.Create(ctx, t.TempDir(), taken),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if status := c.inspect(); status.Group != c.Group {
		t.Errorf("the cluster has changed: %+v", status)
	}
}

// Neither a minority of the operator keys nor a minority of the servers is enough for a change.
func TestChangesNeedMajority(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	ctx := t.Context()
	for _, name := range []string{"a", "b"} {
		files, err := filepath.Glob(filepath.Join(c.keys, name+"-*.key"))
		c.Must(err)
		c.Must(os.Remove(files[0]))
	}

	same := []cluster.Server{{Name: "a", Pairing: c.servers["a"].Pairing()}}
	if err := cluster.Replace(ctx, c.keys, same, cluster.ReplaceOptions{}); !errors.Is(err, cluster.ErrNoOperatorKey) {
		t.Errorf("without the server's operator key: %v", err)
	}
	if cluster.Replace(ctx, c.keys, same, cluster.ReplaceOptions{NewKeys: true}) == nil || c.inspect().Membership != 1 {
		t.Error("one operator key of three changes the membership")
	}

	// Add would replace the server without asking whether that strands passwords.
	if cluster.Add(ctx, c.keys, c.launch("c")) == nil {
		t.Error("an added server takes the name of another")
	}

	c.servers["a"].Stop()
	c.servers["b"].Stop()
	if _, err := cluster.Invite(ctx, c.keys, "Anna"); err == nil {
		t.Error("got an invitation that only one server knows")
	}
	if c.inspect().Group != "" {
		t.Error("got a group to pin that only one server confirms")
	}
}
