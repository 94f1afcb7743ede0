package main

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"sync"

	"go.uber.org/zap"

	"coffer"
	"coffer/hsm"
	"coffer/internal/durable"
	"coffer/internal/flock"
	"coffer/internal/secret"
	"coffer/internal/telemetry"
	"coffer/vault/friends"
	"coffer/vault/node"
	"coffer/vault/protocol"
)

// token names the PKCS#11 token that contains the keys of the server.
type token struct {
	Module  string `json:"module,omitempty"` // empty: a SoftHSM token in the server's directory
	Label   string `json:"label,omitempty"`
	PINFile string `json:"pinFile,omitempty"`
}

// lockFile is locked while a server runs. A second server in the same directory would replace the keys or damage the
// ledger.
func lockFile(dir string) string { return filepath.Join(dir, "lock") }

// serve runs the server until ctx is done.
func serve(ctx context.Context, dir string) (err error) {
	unlock, err := flock.TryLock(lockFile(dir))
	if errors.Is(err, flock.ErrLocked) {
		return hinted(fmt.Errorf("another server runs in %s", dir), "stop it first, or use another directory")
	}
	if err != nil {
		return err
	}
	defer unlock()
	s, err := readSettings(dir)
	if err != nil {
		return err
	}
	defer func() {
		if errors.Is(err, hsm.ErrPIN) { // systemd must not try again, because an HSM locks itself after a few wrong PINs
			pinFile := cmp.Or(s.HSM.PINFile, filepath.Join(dir, "pin"))
			err = &hintedError{err, "correct it in " + pinFile + ", and run: coffer-vault up", 78}
		}
	}()
	log := telemetry.NewLogger(zap.NewAtomicLevel())
	registry := telemetry.NewRegistry(coffer.Version())
	certificate, t, err := openKeys(dir, s.HSM)
	if err != nil {
		return err
	}
	defer t.Close()
	listener, err := net.Listen("tcp", s.Listen)
	if err != nil {
		return err
	}
	n, err := node.New(node.Config{
		Dir: dir, Name: s.Name, Address: s.Address, Listener: listener, Certificate: *certificate,
		Token: t, ErrLost: hsm.ErrRecord, Log: log, Metrics: telemetry.Prefix(registry, "vault"),
	})
	if err != nil {
		listener.Close()
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { cancel(t.Watch(ctx)) }) // a server without its HSM would count guesses, but not answer them
	wg.Go(func() { cancel(serveControl(ctx, dir, n, func() { cancel(nil) })) })
	if conn, err := net.ListenPacket("udp4", s.Listen); err == nil { // laptops in the home network also find the server by its address
		context.AfterFunc(ctx, func() { conn.Close() })
		wg.Go(func() { friends.AnswerCalls(conn) })
	}
	if s.Metrics != "" {
		wg.Go(func() { cancel(serveMetrics(ctx, s.Metrics, registry)) })
	}
	notify := telemetry.NewNotifier(log)
	notify.Ready()
	defer notify.Stopping()
	cancel(n.Run(ctx))
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return nil
}

// certificate reads the TLS key of the server, or creates it. Clients know the hash of the key, so the name and
// the dates in the certificate do not matter.
func certificate(path string) (*tls.Certificate, error) {
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		if b, err = newCertificate(); err == nil {
			err = durable.WriteFile(path, b, 0o600)
		}
	}
	if err != nil {
		return nil, err
	}
	c, err := tls.X509KeyPair(b, b)
	return &c, err
}

func newCertificate() ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	b := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	return append(b, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...), nil
}

// softHSM are the paths of SoftHSM's library in different distributions.
var softHSM = []string{
	"/usr/lib/softhsm/libsofthsm2.so", "/usr/lib64/softhsm/libsofthsm2.so", "/usr/lib64/pkcs11/libsofthsm2.so", "/usr/local/lib/softhsm/libsofthsm2.so",
}

// config returns how to reach the token of the server with this certificate, and the file with its PIN.
func (t token) config(dir string, cert *tls.Certificate) (c hsm.Config, pinFile string) {
	server := protocol.KeyHash(cert.Leaf.RawSubjectPublicKeyInfo)
	c = hsm.Config{
		Module: t.Module, TokenLabel: cmp.Or(t.Label, "coffer"), Server: [16]byte(server[:]),
		RunDir: cmp.Or(os.Getenv("RUNTIME_DIRECTORY"), dir),
	}
	if t.Module != "" {
		return c, t.PINFile
	}
	for _, path := range softHSM {
		if _, err := os.Stat(path); err == nil {
			c.Module = cmp.Or(c.Module, path)
		}
	}
	c.Durable = filepath.Join(dir, "token")
	return c, filepath.Join(dir, "pin")
}

// openKeys opens the TLS key and the token. The first time, it creates them. The TLS key gets its name last. So if it
// exists, the server never makes a new token, whatever else is lost.
func openKeys(dir string, t token) (cert *tls.Certificate, opened *hsm.Token, err error) {
	keyFile := filepath.Join(dir, "tls.pem")
	_, err = os.Stat(keyFile)
	first := errors.Is(err, fs.ErrNotExist)
	if _, used := os.Stat(filepath.Join(dir, "ledger")); first && used == nil {
		return nil, nil, hinted(fmt.Errorf("this server has lost its TLS key: %w", err), beginAgain)
	}
	if first {
		keyFile = filepath.Join(dir, "tls.new")
	}
	if cert, err = certificate(keyFile); err != nil {
		return nil, nil, fmt.Errorf("opening the TLS key: %w", err)
	}
	c, pinFile := t.config(dir, cert)
	if c.Module == "" {
		return nil, nil, hinted(errors.New("SoftHSM is not installed"), "install it: apt install softhsm2")
	}
	if first && t.Module == "" {
		if err := errors.Join(os.RemoveAll(c.Durable), durable.WriteFile(pinFile, hsm.NewPIN(), 0o600)); err != nil {
			return nil, nil, err
		}
	}
	pin, err := secret.Read(pinFile)
	if err != nil {
		hint := "only the server may read it: sudo chown coffer-vault " + pinFile + " && sudo chmod 600 " + pinFile
		return nil, nil, hinted(fmt.Errorf("reading the PIN of the HSM: %w", err), hint)
	}
	if c.PIN = hsm.PIN(pin); first {
		if err = hsm.Provision(c); err != nil {
			err = fmt.Errorf("making the keys of this server: %w", err)
		} else {
			err = cmp.Or(os.Rename(keyFile, filepath.Join(dir, "tls.pem")), durable.SyncDir(dir))
		}
	}
	if err == nil {
		opened, err = hsm.Open(c)
	}
	return cert, opened, err
}

// eraseToken destroys the keys of the server in a real HSM. The keys in a SoftHSM token are files in dir.
func eraseToken(dir string, t token) error {
	if t.Module == "" {
		return nil
	}
	cert, err := tls.LoadX509KeyPair(filepath.Join(dir, "tls.pem"), filepath.Join(dir, "tls.pem"))
	if err != nil {
		return err
	}
	c, pinFile := t.config(dir, &cert)
	pin, err := secret.Read(pinFile)
	if c.PIN = hsm.PIN(pin); err == nil {
		err = hsm.Erase(c)
	}
	return err
}
