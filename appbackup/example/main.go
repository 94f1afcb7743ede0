// Example demonstrates encrypted backups in a chat app. Anna turns backups on, loses her phone and restores her chats
// on a new one, and an attacker is stopped after ten guesses. The program needs no setup and cleans up after itself:
//
//	go run ./appbackup/example
//
// Read the files in this order. All but the first and the last are meant to be copied into your app:
//
//	main.go     the scenario: calls to appbackup and their errors
//	phone.go    the app, which opens the backup and exports and imports its data
//	drive.go    the user's cloud drive, simulated by a folder
//	account.go  the app's client for its server
//	server.go   the app's server, which stores manifests and signs tickets
//	vault.go    three in-process vault servers, standing in for three machines running coffer-vault
//
// With -serve ADDRESS, the program runs only the app's server and the vault, so that you can try passwords in your
// own app. With -cluster DIR, it uses the real servers that configs/vault-cluster/local.sh runs in DIR.
package main

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"coffer/appbackup"
)

const (
	firstPassword  = "lemon harbour quiet nine"
	secondPassword = "velvet moss under tractors"
	thirdPassword  = "paper otter sings slowly"
)

// story holds Anna's accounts and her current phone.
type story struct {
	dir     string
	drive   appbackup.Drive
	account appbackup.Account
	vaults  []string // a constant in a real app
	phone   *phone
}

func (s *story) run(ctx context.Context) error {
	chapters := []struct {
		title string
		play  func(context.Context) error
	}{
		{"Anna turns the backup on", s.turnOn},
		{"She chats, and the app backs up each night", s.chat},
		{"She loses her phone and buys a new one", s.restore},
		{"She changes her password", s.changePassword},
		{"An attacker signs in to her drive and her account", s.guess},
		{"Anna locks the attacker out and sets a new password", s.recoverFromAttack},
		{"She adds a passkey and writes down the key", s.addMethods},
		{"She turns the backup off and deletes it", s.delete},
	}
	for i, chapter := range chapters {
		fmt.Printf("\n%d. %s\n", i+1, chapter.title)
		if err := chapter.play(ctx); err != nil {
			return fmt.Errorf("chapter %d: %w", i+1, err)
		}
	}
	return nil
}

func (s *story) turnOn(ctx context.Context) (err error) {
	s.phone, err = s.newPhone("first phone")
	if err != nil {
		return err
	}
	backup := s.phone.backup

	err = backup.TurnOnWithPassword(ctx, "password123")
	if err := expect(err, appbackup.ErrWeakPassword, `She tries "password123"`); err != nil {
		return err
	}

	if err := backup.TurnOnWithPassword(ctx, firstPassword); err != nil {
		return err
	}
	say("She chooses a better password.")
	return s.phone.showStatus()
}

func (s *story) chat(ctx context.Context) error {
	days := []message{
		{From: "Ben", Text: "Meet me at noon?"},
		{From: "Anna", Text: "Look where I am!", Photo: "beach.jpg"},
	}
	for _, m := range days {
		if err := s.phone.receive(m); err != nil {
			return err
		}
		if err := s.phone.backup.Run(ctx); err != nil {
			return err
		}
		say("Backed up: %s", m)
	}
	return s.phone.showStatus()
}

func (s *story) restore(ctx context.Context) (err error) {
	lost := s.phone
	s.phone, err = s.newPhone("second phone")
	if err != nil {
		return err
	}
	backup := s.phone.backup

	// Find needs no key. It tells the app whether to offer a restore, and whether to ask for a password.
	found, err := backup.Find(ctx)
	if err != nil {
		return err
	}
	say("The app finds a backup of %d kB. It has a password: %t.", found.Size/1000, found.HasPassword)

	err = backup.UnlockWithPassword(ctx, "lemon harbor quiet nine")
	if err := expect(err, appbackup.ErrWrongPassword, "She mistypes"); err != nil {
		return err
	}
	if err := backup.UnlockWithPassword(ctx, firstPassword); err != nil {
		return err
	}

	// The chats come first. A real app downloads the photos in the background, while the user is already chatting.
	if err := backup.Restore(ctx, appbackup.RestoreOptions{PostponeFiles: true}); err != nil {
		return err
	}
	if err := s.phone.showChat(); err != nil {
		return err
	}
	if err := backup.RestoreFiles(ctx, false); err != nil {
		return err
	}
	say("A little later:")
	if err := s.phone.showChat(); err != nil {
		return err
	}

	return expect(lost.backup.Run(ctx), appbackup.ErrNotOwner, "The lost phone tries to back up")
}

func (s *story) changePassword(ctx context.Context) error {
	// The phone has the key, so it needs neither the old password nor a new upload.
	if err := s.phone.backup.SetPassword(ctx, secondPassword); err != nil {
		return err
	}
	say("From now on, only the new password opens the backup.")
	return nil
}

func (s *story) guess(ctx context.Context) error {
	attacker, err := s.newPhone("phone of the attacker")
	if err != nil {
		return err
	}

	say("They know her old password and try it first.")
	guesses := []string{
		firstPassword, "123456", "anna", "anna1990", "qwerty", "iloveyou", "ben", "beach", "letmein", "sunshine",
	}
	for _, guess := range guesses {
		err := attacker.backup.UnlockWithPassword(ctx, guess)
		if err := expect(err, appbackup.ErrWrongPassword, fmt.Sprintf("They try %q", guess)); err != nil {
			return err
		}
	}

	err = attacker.backup.UnlockWithPassword(ctx, secondPassword)
	return expect(err, appbackup.ErrNoTries, "Now even the right password fails")
}

func (s *story) recoverFromAttack(ctx context.Context) error {
	// Run and Status would report the attack after the next daily check. Because a new password allows ten more
	// tries, Anna first signs the attacker out of the drive and the app's server.
	if err := s.phone.backup.SetPassword(ctx, thirdPassword); err != nil {
		return err
	}
	if err := s.phone.backup.Run(ctx); err != nil {
		return err
	}

	// Unlocking does not modify the drive. Only a restore would transfer ownership to the tablet.
	tablet, err := s.newPhone("tablet")
	if err != nil {
		return err
	}
	if err := tablet.backup.UnlockWithPassword(ctx, thirdPassword); err != nil {
		return err
	}
	say("Her phone still had the key. On her tablet, the new password opens the backup.")
	return tablet.backup.TurnOff(ctx)
}

func (s *story) addMethods(ctx context.Context) error {
	backup := s.phone.backup

	// A real app gets both values from WebAuthn, with appbackup.PasskeyInput as the input of the PRF extension.
	credentialID := rand.Text()
	secret := make([]byte, 32)
	rand.Read(secret)
	if err := backup.AddPasskey(ctx, credentialID, secret); err != nil {
		return err
	}

	key, err := backup.ShowKey(ctx)
	if err != nil {
		return err
	}
	if err := backup.ConfirmKey(ctx, key); err != nil {
		return err
	}

	tablet, err := s.newPhone("second tablet")
	if err != nil {
		return err
	}
	if err := tablet.backup.UnlockWithPasskey(ctx, secret); err != nil {
		return err
	}
	say("The passkey opens the backup, too.")
	if err := tablet.backup.TurnOff(ctx); err != nil {
		return err
	}
	if err := tablet.backup.UnlockWithKey(ctx, key); err != nil {
		return err
	}
	say("So does the key.")
	return tablet.backup.TurnOff(ctx)
}

func (s *story) delete(ctx context.Context) error {
	backup := s.phone.backup

	// TurnOff would only remove the key from this phone. Delete also removes the backup and the password.
	found, err := backup.Find(ctx)
	if err != nil {
		return err
	}
	if err := backup.Delete(ctx, found.ID); err != nil {
		return err
	}
	if err := s.phone.showStatus(); err != nil {
		return err
	}

	_, err = backup.Find(ctx)
	return expect(err, appbackup.ErrNoBackup, "The app looks again")
}

// newPhone installs the app on a new phone, and signs in to Anna's drive and account.
func (s *story) newPhone(name string) (*phone, error) {
	return install(filepath.Join(s.dir, name), s.drive, s.account, s.vaults)
}

// expect prints err if it has the expected code, and returns an error otherwise.
func expect(err error, code appbackup.Code, action string) error {
	if !errors.Is(err, code) {
		return fmt.Errorf("%s: got %v, want %s", action, err, code)
	}
	say("%s → %v", action, err)
	return nil
}

func say(format string, args ...any) {
	fmt.Printf("   "+format+"\n", args...)
}

func main() {
	address := flag.String("serve", "", "only run the vault, and the app's server at this `address`")
	clusterDir := flag.String("cluster", "", "use the vault that configs/vault-cluster/local.sh runs in this `directory`")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *address, *clusterDir)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "example:", err)
		os.Exit(1)
	}
}

// run starts the vault and the app's server, and plays the example scenario. If address is set, run skips the
// scenario and serves on that address until ctx is done.
func run(ctx context.Context, address, clusterDir string) error {
	dir, err := os.MkdirTemp("", "appbackup-example-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	// The vault's servers get the public key of the app. The private key stays on the app's server.
	publicKey, privateKey, err := ed25519.GenerateKey(nil)
	if err != nil {
		return err
	}
	var group string
	stopVault := func() {}
	if clusterDir != "" {
		privateKey, group, err = readCluster(clusterDir)
	} else {
		group, stopVault, err = startVault(ctx, filepath.Join(dir, "vault"), publicKey)
	}
	if err != nil {
		return fmt.Errorf("preparing the vault: %w", err)
	}
	defer stopVault()

	listener, err := net.Listen("tcp", cmp.Or(address, "127.0.0.1:0"))
	if err != nil {
		return err
	}
	defer listener.Close()
	go func() { _ = http.Serve(listener, newServer(privateKey, group)) }() // ends when the listener is closed
	url := "http://" + listener.Addr().String()
	if address != "" {
		fmt.Println("Compile this into your app as Config.Vaults:", group)
		fmt.Println("The app's server is at", url)
		<-ctx.Done()
		return nil
	}

	anna := &story{
		dir:     dir,
		drive:   folderDrive{dir: filepath.Join(dir, "drive")},
		account: account{url: url, session: "anna"},
		vaults:  []string{group},
	}
	return anna.run(ctx)
}
