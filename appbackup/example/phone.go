package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"coffer/appbackup"
)

// databaseName is the name of the app's database, on the phone and in an export.
const databaseName = "messages.json"

// phone is the chat app on one phone. It implements [appbackup.Data].
type phone struct {
	backup *appbackup.Backup
	media  string // folder of photos, which never change

	mu       sync.Mutex
	database string // file of messages; a real app has SQLite here
}

type message struct {
	From  string
	Text  string
	Photo string // name of a file in the media folder, or ""
}

func (m message) String() string { return fmt.Sprintf("%s: %q", m.From, m.Text) }

// install creates the app's folders in dir, and opens the backup.
func install(dir string, drive appbackup.Drive, account appbackup.Account, vaults []string) (*phone, error) {
	p := &phone{media: filepath.Join(dir, "media"), database: filepath.Join(dir, databaseName)}
	if err := os.MkdirAll(p.media, 0o700); err != nil {
		return nil, err
	}

	// A real app generates this key once, keeps it in the Keystore or Keychain, and passes it on every launch. With a
	// different key, the backup would be off.
	deviceKey := make([]byte, 32)
	rand.Read(deviceKey)

	backup, err := appbackup.Open(appbackup.Config{
		StateDir:  filepath.Join(dir, "backup"),
		DeviceKey: deviceKey,
		Drive:     drive,
		Data:      p,
		Files:     p.media,
		Account:   account,
		Vaults:    vaults,
	})
	if err != nil {
		return nil, err
	}
	p.backup = backup
	return p, nil
}

// Export writes a consistent copy of the database into dir. With SQLite, let SQLite itself make the copy.
func (p *phone) Export(_ context.Context, dir string) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	messages, err := readMessages(p.database)
	if err != nil {
		return err
	}
	return writeMessages(filepath.Join(dir, databaseName), messages)
}

// Import moves a restored database into place. With SQLite, first delete the old database and its logs.
func (p *phone) Import(_ context.Context, dir string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return os.Rename(filepath.Join(dir, databaseName), p.database)
}

// receive stores a message. It stores the photo first, so that no backup has a message without its photo.
func (p *phone) receive(m message) error {
	if m.Photo != "" {
		pixels := make([]byte, 300_000)
		rand.Read(pixels)
		if err := os.WriteFile(filepath.Join(p.media, m.Photo), pixels, 0o600); err != nil {
			return err
		}
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	messages, err := readMessages(p.database)
	if err != nil {
		return err
	}
	return writeMessages(p.database, append(messages, m))
}

// showChat prints all messages, and the sizes of their photos.
func (p *phone) showChat() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	messages, err := readMessages(p.database)
	if err != nil {
		return err
	}

	for _, m := range messages {
		say("On the screen: %s", m)
		if m.Photo == "" {
			continue
		}
		pixels, err := os.ReadFile(filepath.Join(p.media, m.Photo))
		if errors.Is(err, fs.ErrNotExist) {
			say("On the screen: %s, still downloading", m.Photo)
			continue
		}
		if err != nil {
			return err
		}
		say("On the screen: %s, %d kB", m.Photo, len(pixels)/1000)
	}
	return nil
}

// showStatus prints what the app's settings show.
func (p *phone) showStatus() error {
	status, err := p.backup.Status()
	if err != nil {
		return err
	}

	last := "none"
	if !status.LastBackup.IsZero() {
		last = status.LastBackup.Local().Format(time.DateTime)
	}
	say("On the screen: Backup is %s. Last backup: %s", status.State, last)
	return nil
}

func readMessages(file string) ([]message, error) {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	var messages []message
	err = json.Unmarshal(text, &messages)
	return messages, err
}

func writeMessages(file string, messages []message) error {
	text, err := json.Marshal(messages)
	if err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o600)
}
