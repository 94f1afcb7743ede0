package sftp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"coffer/internal/errhint"
	"coffer/internal/limit"
	"coffer/upstream"
)

// Connect opens a connection that speaks SFTP. If the connection has failed, its Close may return the reason.
type Connect func() (io.ReadWriteCloser, error)

// plainWord matches user and host names that neither ssh nor a ProxyCommand's shell can misinterpret.
var plainWord = regexp.MustCompile(`^[\w:][\w:.@+-]*$`)

// sshOptions take precedence over ~/.ssh/config.
var sshOptions = []string{
	// Never wait for a person or a dead server.
	"-oBatchMode=yes", "-oConnectTimeout=30", "-oServerAliveInterval=15",

	// The server is not trusted.
	"-oForwardAgent=no", "-oForwardX11=no", "-oClearAllForwardings=yes",

	"-oRequestTTY=no", "-oRemoteCommand=none", "-oPermitLocalCommand=no", "-oControlMaster=no", "-oLogLevel=ERROR",
}

// SSH connects with the ssh program, so ~/.ssh/config, the agent and known_hosts apply. address is HOST or HOST:PORT.
// user may be empty.
func SSH(user, address string, limits *limit.Limits) Connect {
	return func() (io.ReadWriteCloser, error) {
		u := url.URL{Host: address}
		destination := u.Hostname()
		userIsSafe := user == "" || plainWord.MatchString(user)
		if !plainWord.MatchString(destination) || !userIsSafe {
			return nil, errors.New("the user or the host contains a character that is not safe for ssh")
		}

		if user != "" {
			destination = user + "@" + destination
		}
		var port []string
		if u.Port() != "" {
			port = []string{"-p", u.Port()}
		}
		cmd := exec.Command("ssh", slices.Concat(sshOptions, port, []string{"-s", "--", destination, "sftp"})...)

		// BatchMode does not apply to the second ssh that ProxyJump starts, so send its prompts to a program that
		// always fails.
		cmd.Env = append(os.Environ(), "SSH_ASKPASS_REQUIRE=force", "SSH_ASKPASS=false")

		login := strings.Join(append(port, destination), " ")
		refused := func(stderr string) error { return refusedLogin(stderr, login) }
		return start(cmd, limits, "Install the OpenSSH client, such as the package openssh-client.", refused)
	}
}

// refusedLogin returns an error with a hint if ssh's stderr shows a login failure that only the user can fix, and nil
// otherwise. login holds the ssh arguments to show in the hint.
func refusedLogin(stderr, login string) error {
	switch {
	case strings.Contains(stderr, "IDENTIFICATION HAS CHANGED"):
		return errhint.With(errors.New("the server's key has changed: an attacker may be intercepting the connection"),
			"Ask the owner of the server. For details, run: ssh "+login)
	case strings.Contains(stderr, "Host key verification failed"):
		return errhint.With(errors.New("the server's key is not in known_hosts"),
			"Log in once and compare the key: ssh "+login)
	case strings.Contains(stderr, "Permission denied ("), strings.Contains(stderr, "Too many authentication failures"):
		return errhint.With(errors.New("the server rejected all of your SSH keys"),
			"The service needs a key without a passphrase, or an agent of its own.\nTo copy a key to the server: ssh-copy-id "+login)
	}
	return nil
}

// listingAge is how long rclone caches a directory listing. Without the cache, it lists every directory in the path
// on each request, and current versions spin restarting a timer for each directory.
const listingAge = upstream.CacheAge

// Rclone connects to a cloud drive with "rclone serve sftp". remote is REMOTE:PATH.
func Rclone(remote string, limits *limit.Limits) Connect {
	return func() (io.ReadWriteCloser, error) {
		argument, env := hideOptions(remote)

		// Other cache modes confirm a file before it has been uploaded. A prompt for a password would read the SFTP stream.
		cmd := exec.Command("rclone", "serve", "sftp", "--stdio", "--vfs-cache-mode=off", "--ask-password=false",
			"--dir-cache-time="+listingAge.String(), "--", argument)
		cmd.Env = append(os.Environ(), env...)

		explain := func(stderr string) error {
			if strings.Contains(stderr, "unable to decrypt configuration") {
				return errLockedConfig
			}

			// rclone may quote the remote in its log, and the options in it may contain a password.
			return tail(strings.ReplaceAll(stderr, strconv.Quote(remote), "the remote")).unavailable()
		}
		return start(cmd, limits, `Install rclone in a system folder, and set up the remote with "rclone config".`, explain)
	}
}

var errLockedConfig = errhint.With(errhint.Reword(upstream.ErrNoLogin, "rclone.conf is encrypted, and rclone lacks its password"),
	`Remove the password with "rclone config", or set RCLONE_PASSWORD_COMMAND both here and for the service.`)

// hideOptions keeps secrets in an rclone remote, such as "nas,pass=SECRET:PATH", out of the process list. It returns
// the argument and environment variables to run rclone with. A remote with inline options is passed in the environment,
// and the argument is only an alias for it.
func hideOptions(remote string) (argument string, env []string) {
	name, _, _ := strings.Cut(strings.TrimPrefix(remote, ":"), ":")
	if !strings.Contains(name, ",") {
		return remote, nil
	}
	return "coffer_alias:", []string{"RCLONE_CONFIG_COFFER_ALIAS_TYPE=alias", "RCLONE_CONFIG_COFFER_ALIAS_REMOTE=" + remote}
}

// stopTimeout is how long a program may take to stop after its input has ended.
const stopTimeout = 2 * time.Second

// program is a subprocess that speaks SFTP on its standard input and output.
type program struct {
	io.Reader // its output

	cmd     *exec.Cmd
	input   io.WriteCloser
	stderr  tail                      // the end of its standard error
	explain func(stderr string) error // turns that text into an error; a nil result means the default

	ctx    context.Context // done when the program is closed
	cancel context.CancelFunc
	limits *limit.Limits
	buffer []byte // of Write; the library writes one request at a time

	closeOnce func() error
}

// Write sends b to the input of the program, within the bandwidth limit.
func (p *program) Write(b []byte) (int, error) {
	// The wrapper hides ReadFrom, so that the copy uses the buffer.
	input := struct{ io.Writer }{p.input}
	n, err := io.CopyBuffer(input, p.limits.Upload(p.ctx, bytes.NewReader(b)), p.buffer)
	return int(n), err
}

// Close stops the program. If the program has failed, Close returns the reason.
func (p *program) Close() error { return p.closeOnce() }

// stop terminates the program and, if it failed, extracts the reason from its stderr, since the SFTP library sees
// only a closed pipe. A rejected login is a permanent error; anything else is [upstream.ErrUnavailable], so that the
// request is retried.
func (p *program) stop() error {
	// Wake reads and writes that wait for the bandwidth limit.
	p.cancel()

	// The program exits when its input ends. If it does not do so in time, kill it.
	kill := time.AfterFunc(stopTimeout, func() { _ = p.cmd.Process.Kill() })
	defer kill.Stop()

	_ = p.input.Close()
	exitErr := p.cmd.Wait()

	// An exit status without a message explains nothing, so the caller keeps its own error.
	if exitErr == nil || len(p.stderr) == 0 {
		return nil
	}

	if err := p.explain(string(p.stderr)); err != nil {
		return err
	}
	return p.stderr.unavailable()
}

// start starts cmd and returns a connection to its standard input and output. If the program is not installed, the
// error carries installHint. If the program fails later, the explain callback gets its stderr text and may return a
// more specific error; see [program.stop].
func start(
	cmd *exec.Cmd, limits *limit.Limits, installHint string, explain func(stderr string) error,
) (io.ReadWriteCloser, error) {
	p := &program{cmd: cmd, explain: explain, limits: limits, buffer: make([]byte, 64<<10)}
	cmd.Stderr = &p.stderr
	cmd.WaitDelay = stopTimeout

	input, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	err := errors.Join(inputErr, outputErr, cmd.Start())
	if errors.Is(err, exec.ErrNotFound) {
		return nil, errhint.With(fmt.Errorf("%s is not installed", cmd.Args[0]), installHint)
	}
	if err != nil {
		return nil, fmt.Errorf("starting %s: %w", cmd.Args[0], err)
	}

	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.Reader = limits.Download(p.ctx, output)
	p.input = input
	p.closeOnce = sync.OnceValue(p.stop)
	return p, nil
}

// tail keeps the last 4 KiB that were written to it.
type tail []byte

func (t *tail) Write(p []byte) (int, error) {
	*t = append(*t, p...)
	*t = (*t)[max(0, len(*t)-4<<10):]
	return len(p), nil
}

// unavailable returns an [upstream.ErrUnavailable] whose message includes the end of the captured stderr output.
func (t tail) unavailable() error {
	return fmt.Errorf("%w: %s", upstream.ErrUnavailable, t.summary())
}

// summary returns the last 500 bytes as a single line. It replaces control characters with spaces, because the
// server controls the text.
func (t tail) summary() string {
	words := strings.FieldsFunc(string(t[max(0, len(t)-500):]), func(r rune) bool { return !unicode.IsPrint(r) })
	return strings.Join(words, " ")
}
