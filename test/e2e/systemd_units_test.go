//go:build linux

package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/backup/backuptest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// TestUnits checks what the environment and the sandbox of the two units do to logins and to metadata.
func TestUnits(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "/usr/sbin/sshd")
	t.Parallel()
	b := boot(t)
	units, err := filepath.Abs("../../systemd")
	must(t, err)
	host := testuser.New(t)
	host.Must("install", testuser.Program(t, "coffer"), b.Path("usr/bin/coffer"))
	host.Must("cp", "-r", units+"/system", units+"/user", b.Path("usr/lib/systemd"))
	b.Sh("ln -sf coffer /usr/bin/cofferd; systemctl daemon-reload")

	alice := b.login("alice")
	checkServiceLogin(b, alice)
	checkMetadata(b, alice.Machine, "/home/alice/docs/all", "alice")

	b.Write("usr/lib/modules/test/module", "code")
	b.Sh(`mkdir /srv/data /srv/disk; echo first >/srv/data/letter
		coffer setup --yes --folder /srv/data --folder /usr/lib/modules/test --target /srv/disk --paper-key /root/paper.key
		coffer backup
		test "$(coffer restore /usr/lib/modules/test/module --to -)" = code`)
	checkMetadata(b, b.Machine, "/srv/data/all", "root")
	checkPriority(b.Machine, "--system")
	alice.Env = append(alice.Env, "SSH_AUTH_SOCK=/home/alice/agent")
	checkPriority(alice.Machine, "--user")
	checkTargetFailsAlone(b)
	checkHookProcesses(b.Machine, "/srv/shop", "--user alice")
	checkHookProcesses(alice.Machine, "/home/alice/shop", "")
}

// checkPriority checks that a service has a background priority unless its S3 gateway is on. manager is a flag of systemctl.
func checkPriority(m *testuser.Machine, manager string) {
	show := "systemctl " + manager + " show coffer --property "
	weights := "echo $(" + show + "CPUWeight,IOWeight --value)."
	niceValues := "echo nice $(ps -L -o nice= -p $(" + show + "MainPID --value) | sort -u)."
	wait := func(script, want string) { m.WaitForOutput(0, want, "bash", "-c", script) }

	wait(weights, "20 20.")
	wait(niceValues, "nice 10.")

	m.Must("coffer", "s3", "add", "shop", "--no-backup")
	wait(weights, "100 100.")

	// Only a restart lowers the nice value without privileges, which the test's root may lack too.
	m.Must("systemctl", manager, "restart", "coffer")
	m.Must("coffer", "s3", "on")
	wait(weights, "100 100.")
	wait(niceValues, "nice 0.")

	m.Must("coffer", "s3", "off", "--yes")
	wait(weights, "20 20.")
	wait(niceValues, "nice 10.")
}

// checkHookProcesses has a service run hooks and a dump that start servers, of which only that of a successful hook may
// survive. It works in the new folder dir, and passes flags to "coffer add".
func checkHookProcesses(m *testuser.Machine, dir, flags string) {
	m.Sh(`coffer pause; install -d -m 755 -o alice ` + dir + `; cd ` + dir + `; mkdir good bad; touch good/file bad/file
		printf '%s\n' '#!/bin/sh' "setsid sh -c 'while echo out && echo error >&2; do sleep 0.1; done' \$1 &" >start; chmod 755 start
		coffer add good ` + flags + ` --before true --after "$PWD/start $PWD/good-server"
		coffer add bad ` + flags + ` --before "$PWD/start $PWD/bad-server >/dev/null 2>&1; echo \"no \$USER\" >&2; exit 7"
		coffer add --as $PWD/dump ` + flags + ` -- sh -c "[ -z \$INVOCATION_ID ] || $PWD/start $PWD/dump-server >/dev/null 2>&1; echo dump"
		coffer backup good $PWD/dump`)
	wantSaid(m, "coffer backup "+dir+"/bad || true", "before the backup failed: exit status 7: no alice")

	// The server must not depend on the service, nor keep the next hook from running. Only units with a server remain.
	wantSaid(m, `manager=$([ $UID = 0 ] || echo --user)
		systemctl $manager restart coffer; coffer backup `+dir+`/good
		echo $(systemctl $manager list-units --all --no-legend 'coffer-command-*' | wc -l) units`, "\n2 units")
	if servers := m.Must("pgrep", "--list-full", "--full", dir+"/.*-server$"); strings.Count(servers, "good-server") < 2 ||
		strings.Contains(servers, "bad-server") || strings.Contains(servers, "dump-server") {
		m.T.Errorf("these servers are running:\n%s", servers)
	}
}

// checkServiceLogin sets alice up through an SSH agent that only the shell knows, and then follows coffer's advice.
func checkServiceLogin(b *systemdMachine, alice *machine) {
	b.Sh(`usermod -p '*' alice; mkdir -p /run/sshd; ssh-keygen -q -t ed25519 -N '' -f /run/host
		systemd-run /usr/sbin/sshd -D -f /dev/null -h /run/host -o 'Subsystem sftp internal-sftp' -o ListenAddress=127.0.0.1`)
	alice.Sh(`mkdir -m 700 .ssh docs; echo first >docs/letter
		ssh-keygen -q -t ed25519 -N '' -f key; install -m 600 key.pub .ssh/authorized_keys
		echo "127.0.0.1 $(cat /run/host.pub)" >.ssh/known_hosts
		ssh-agent -a ~/agent; SSH_AUTH_SOCK=~/agent ssh-add key`)
	const shell = "SSH_AUTH_SOCK=~/agent "
	alice.WaitForOutput(0, "", "bash", "-c", shell+"ssh 127.0.0.1 true")

	const lacks = "does not have this shell's SSH agent"
	wantSaid(alice.Machine, shell+"coffer setup --yes --folder docs --target sftp:127.0.0.1:nas --paper-key paper.key || echo status $?",
		lacks, "systemctl --user edit coffer", "status 3")
	wantSaid(alice.Machine, shell+"coffer target add sftp:127.0.0.1:second || echo status $?", lacks, "status 3")
	wantSaid(alice.Machine, shell+"coffer target move second sftp:127.0.0.1:third || echo status $?", lacks, "both places stay in use")
	wantSaid(alice.Machine, shell+"coffer status --full || echo status $?", lacks, "status 1")

	wantSaid(alice.Machine, `coffer target remove second; coffer target remove third
		echo SSH_AUTH_SOCK=$HOME/agent >variables
		mkdir -p .config/systemd/user/coffer.service.d
		printf '[Service]\nEnvironmentFile=%s\n' ~/variables >.config/systemd/user/coffer.service.d/override.conf
		systemctl --user daemon-reload; systemctl --user restart coffer
		coffer backup; coffer status --full`, "nas: coffer can write")
}

// checkMetadata has the service of a user back up all kinds of files in the new folder dir, and restore them in the web UI.
func checkMetadata(b *systemdMachine, m *testuser.Machine, dir, user string) {
	// The test's helpers cannot follow the link into the machine, so they work on copies, which rules out the deep path.
	host := testuser.New(b.T)
	describe := func(name string) map[string]string {
		host.Must("cp", "--recursive", "--preserve=all", b.Path(dir), name)
		return testfiles.Describe(b.T, host.Path(name))
	}
	files := backuptest.Fixture{TB: b.T, Src: b.T.TempDir()}
	files.WriteAllFileTypes()
	must(b.T, unix.Lremovexattr(files.Src+"/symlink", "trusted.link"))

	m.Must("coffer", "pause")
	host.Sh("rm -r " + files.Src + "/ddd*; cp --recursive --preserve=all " + files.Src + " " + b.Path(dir))
	if user != "root" {
		b.Sh("cd " + dir + "; rm null disk; chown -hR " + user + ": .; chmod u+s setuid")
	}
	b.Must("chmod", "2775", dir)
	want := describe("before")

	wantSaid(m, "coffer pause off; coffer backup; coffer status --full", "trusted.*")
	m.Sh(`coffer pause; rm -rf ` + dir + `; cd
		link=$(coffer web --print | grep -o 'http://[^ ]*' | sed 's/coffer-[a-z0-9]*.localhost/127.0.0.1/')
		root=$(curl -sS -c cookies -o /dev/null -w '%{redirect_url}' --data-urlencode token="${link#*#}" "${link%#*}")
		curl -sS -b cookies -o /dev/null --data-urlencode path=` + dir + ` "${root}files"
		echo "${root}files/result" >result`)
	m.WaitForOutput(0, "is back", "sh", "-c", `cd; curl -sS -b cookies "$(cat result)"`)
	testfiles.WantEqual(b.T, describe("after"), want)
	m.Must("coffer", "pause", "off")
}

// checkTargetFailsAlone restarts root's service with a bucket whose access key is gone.
func checkTargetFailsAlone(b *systemdMachine) {
	wantSaid(b.Machine, `printf '[[target]]\nname = "pail"\nurl = "https://127.0.0.1:1/pail"\n' >>/etc/coffer/coffer.toml
		systemctl restart coffer
		echo second >/srv/data/letter
		coffer backup >/dev/null 2>&1 && exit 1
		test "$(coffer restore /srv/data/letter --to -)" = second
		coffer status || echo status $?
		coffer target remove pail`, "no access key", "coffer target edit pail", "status 1")
}
