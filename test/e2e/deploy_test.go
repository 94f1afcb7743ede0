package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// deployGuide is the guide that [TestDeployGuide] follows.
const deployGuide = "deploy.md"

// siteHosts are the computers of that guide, in the order of their addresses. The first is the S3 provider and the network's switch.
var siteHosts = []string{"storage", "admin", "vault-1", "vault-2", "vault-3", "gateway"}

// offlineApt replaces apt, which has no mirror here. Debian's packages must be installed already.
const offlineApt = `#!/bin/sh -e
shift 2
for package; do
	case $package in
	./*) dpkg --no-triggers -i "$package" ;;
	*) dpkg -s "$package" >/dev/null ;;
	esac
done
`

// site is a network of machines with their own systemd, on which root can log in everywhere.
type site struct {
	t        *testing.T
	host     *testuser.Machine // has the SSH key
	machines map[string]*systemdMachine
	links    int // network cables so far
	guide    string

	storageCert, storageKey string
}

// newSite boots the computers of the guide. Only the provider's MinIO and the clone on admin are in place.
func newSite(t *testing.T) *site {
	need.Nightly(t)
	need.Programs(t, "/usr/sbin/sshd", "promtool", "aws")
	need.SoftHSM(t)
	guide, err := os.ReadFile("../../docs/how-to/" + deployGuide)
	must(t, err)
	s := &site{t: t, host: testuser.New(t), machines: make(map[string]*systemdMachine), guide: string(guide)}
	s.host.Must("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "id")
	s.storageCert, s.storageKey = testfiles.Certificate(t, time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour), "storage.example.com")
	for _, name := range siteHosts {
		s.install(name)
	}

	storage := s.machines["storage"]
	s.host.Must("install", testuser.Program(t, "minio"), storage.Path("usr/bin/minio"))
	s.host.Must("install", "-D", s.storageCert, storage.Path("certs/public.crt"))
	s.host.Must("install", s.storageKey, storage.Path("certs/private.key"))
	storage.Sh(`mkdir -p /data/backups; systemd-run --unit minio -E HOME=/root -E MINIO_ROOT_USER=storage -E MINIO_ROOT_PASSWORD=storage-secret \
		-E MINIO_BROWSER=off -E MINIO_UPDATE=off minio server --quiet --certs-dir /certs --address :443 /data`)
	storage.WaitForOutput(0, "<ListBucketResult", "curl", "-sS", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "storage:storage-secret",
		"-H", "x-amz-content-sha256:UNSIGNED-PAYLOAD", "https://storage.example.com/backups/")

	top, err := filepath.Abs("../..")
	must(t, err)
	clone := s.machines["admin"].Path("root")
	s.host.Sh(fmt.Sprintf("cp -r %s/{configs,README.md} %s; mkdir %[2]s/dist; cp %s/*.deb %[2]s/dist", top, clone, packages(t)))
	return s
}

// install boots a new machine with the given name and its address.
func (s *site) install(name string) {
	m := boot(s.t)
	s.machines[name] = m
	number := slices.Index(siteHosts, name) + 1
	if name == "storage" {
		m.Sh("ip link add eth0 type bridge")
	} else {
		s.links++
		s.host.Must("nsenter", "--target", s.machines["storage"].PID, "--net", "sh", "-ec",
			fmt.Sprintf("ip link add port%d type veth peer name eth0 netns %s; ip link set port%[1]d master eth0 up", s.links, m.PID))
	}

	// A replacement gets the same hardware address, because the others still have it in their caches.
	m.Sh(fmt.Sprintf("hostname %s; ip link set eth0 address 02:00:00:00:00:%02d up; ip address add 10.0.0.%[2]d/24 dev eth0", name, number))
	hosts := "127.0.0.1 localhost\n"
	for i, name := range siteHosts {
		hosts += fmt.Sprintf("10.0.0.%d %s.example.com %[2]s\n", i+1, name)
	}
	m.Write("etc/hosts", hosts)

	m.Write("root/.ssh/id_ed25519", s.host.Read("id"))
	m.Write("root/.ssh/authorized_keys", s.host.Read("id.pub"))
	m.Write("root/.ssh/known_hosts", "* "+s.host.Read("id.pub"))
	m.Write("usr/bin/apt", offlineApt)
	s.host.Sh("cat " + s.storageCert + " >>" + m.Path("etc/ssl/certs/ca-certificates.crt"))
	m.Sh(`chmod 600 /root/.ssh/*; chmod 755 /usr/bin/apt; mkdir -p /run/sshd
		systemd-run /usr/sbin/sshd -D -f /dev/null -h /root/.ssh/id_ed25519 -o 'Subsystem sftp internal-sftp'`)
	m.WaitForOutput(0, "", "ssh", "localhost", "true")
}

// hostsOfBlock matches the first line of a block in the guide.
var hostsOfBlock = regexp.MustCompile(`^# on (.+)\n`)

// blocks returns the commands under a heading of the guide.
func (s *site) blocks(heading string) (all []string) {
	s.t.Helper()
	_, section, _ := strings.Cut(s.guide, "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, block := range shellBlock.FindAllStringSubmatch(section, -1) {
		all = append(all, block[1])
	}
	if all == nil {
		s.t.Fatalf("the guide has no commands under %q", heading)
	}
	return all
}

// run runs a script in root's home on a machine, and returns its output.
func (s *site) run(name, script string) string {
	s.t.Helper()
	const typed = "cd; exec 2>&1; password='walrus pickle lantern orbit gravel moth'\n"
	return s.machines[name].Sh(typed + script)
}

// follow runs the commands under a heading on the machines that they name, and checks that they print want.
func (s *site) follow(heading, preparation, want string) {
	s.t.Helper()
	var out string
	for _, block := range s.blocks(heading) {
		for name := range strings.SplitSeq(hostsOfBlock.FindStringSubmatch(block)[1], ", ") {
			out += s.run(name, preparation+"\n"+block)
		}
	}
	if !regexp.MustCompile("(?s)" + want).MatchString(out) {
		s.t.Fatalf("%q prints\n%s\nwant %s", heading, out, want)
	}
}

// waitForQuery waits until Prometheus has a result for a query.
func (s *site) waitForQuery(query string) {
	s.t.Helper()
	s.machines["admin"].WaitForOutput(0, "=>", "promtool", "query", "instant", "http://localhost:9090", query)
}

// TestDeployGuide follows docs/how-to/deploy.md, in which a vault server and then the gateway are lost. The file and the object
// come back, and Prometheus notices each failure. It does not wait for an alert's delay, which promtool tests in configs.
func TestDeployGuide(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	const (
		works      = `✓ Everything is backed up.*gateway at https://gateway\.example\.com:9421 works`
		redundancy = "every password survives the loss of one"
	)

	s.follow("Install", "", "coffer-vault is installed")
	s.follow("Start the vault", "", `The keys are in the HSM "coffer".*`+redundancy)
	s.follow("Set up the gateway", "export AWS_ACCESS_KEY_ID=storage AWS_SECRET_ACCESS_KEY=storage-secret", works+".*upload: ")
	s.follow("Monitor", "", "")
	s.run("admin", "ssh gateway.example.com coffer s3 env --key photos >application")

	// Only the watcher saves this file.
	s.run("gateway", "echo 'one cat' >/srv/data/orders")
	s.machines["gateway"].WaitForOutput(0, "one cat", "coffer", "restore", "/srv/data/orders", "--to", "-")
	s.waitForQuery(`count(up == 1) == 4 and on () coffer_s3_state{state="working"} == 1 and on () absent(ALERTS)`)
	wantMonitoredMetrics(t, s.run("admin", `curl -sS --cacert gateway.crt https://gateway.example.com:9421/photos
		curl -fsS gateway.example.com:9422/metrics vault-1.example.com:9470/metrics`))

	pids := func() []string {
		return []string{s.machines["vault-3"].property("coffer-vault", "MainPID"), s.machines["gateway"].property("coffer", "MainPID")}
	}
	before := pids()
	s.follow("Upgrade", "", "vault-3's server is running.*"+works)
	if after := pids(); after[0] == before[0] || after[1] == before[1] {
		t.Errorf("the upgrade has left a process running: %v, then %v", before, after)
	}

	s.machines["vault-3"].powerOff()
	s.waitForQuery(`ALERTS{alertname="VaultServerDown",instance=~"vault-3.*"}`)
	s.install("vault-3")
	s.run("admin", "scp dist/*.deb vault-3.example.com:")
	s.run("vault-3", s.blocks("Start the vault")[0])
	s.follow("Replace a dead vault server", "", "Still depending on a former server.*"+redundancy+`\.\n$`)

	// The recovery needs the new server's share.
	s.run("vault-1", "systemctl stop coffer-vault")
	s.machines["gateway"].powerOff()
	s.waitForQuery(`ALERTS{alertname="CofferGatewayDown"}`)
	s.install("gateway")
	s.follow("Recover the gateway", "", "Your files are back.*Everything is backed up.*9421 works")
	s.run("gateway", "grep -x 'one cat' /srv/data/orders")
	s.run("admin", `. ./application; aws --ca-bundle gateway.crt --endpoint-url $AWS_ENDPOINT_URL s3 cp s3://photos/README.md - | cmp - README.md`)

	s.checkSecurityAlerts()
}

// checkSecurityAlerts lets the certificate expire and uses up the guesses.
func (s *site) checkSecurityAlerts() {
	gateway := s.machines["gateway"]
	cert, key := testfiles.Certificate(s.t, time.Now().Add(-48*time.Hour), time.Now().Add(-time.Hour), "gateway.example.com")
	s.host.Must("cp", key, gateway.Path("etc/ssl/private/gateway.key"))
	s.host.Must("cp", cert, gateway.Path("etc/ssl/private/gateway.crt"))
	s.run("admin", `apt install -y ./dist/coffer_*.deb
		for guess in {1..10}; do echo wrong $guess | coffer recover --yes --card card --password-file - || [[ $? == 1[25] ]]; done`)

	s.waitForQuery(`ALERTS{alertname="VaultAccountLocked",alertstate="firing"}`)
	s.machines["vault-3"].WaitForOutput(0, `account locked {"account": …`, "journalctl", "-u", "coffer-vault", "--grep", "account locked")
	s.waitForQuery(`ALERTS{alertname="CofferCertificateExpired",alertstate="firing"}`)
	gateway.WaitForOutput(1, "its certificate expired", "coffer", "status")
}
