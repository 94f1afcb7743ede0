// Command android simulates a phone. Its arguments are ROLE HOME SERVER BUCKET ACCESS_KEY SECRET_KEY VAULTS. The role
// "old" backs up HOME/chat and HOME/media, and the role "new" restores them.
//
// It calls all functions of package mobile, so that the linker keeps the whole library.
package main

import (
	"crypto/rand"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"coffer/appbackup/mobile"
)

const password = "lemon harbour quiet nine"

func main() {
	role := os.Args[1]
	home := os.Args[2]
	server := os.Args[3]
	drive, err := mobile.Bucket(os.Args[4], os.Args[5], os.Args[6])
	must(err)

	deviceKey := make([]byte, 32)
	rand.Read(deviceKey)
	options := mobile.NewOptions()
	backup, err := mobile.Open(
		home+"/backup", deviceKey, drive, chat(home), home+"/media", account(server), os.Args[7], options)
	must(err)

	task := mobile.NewTask()
	defer task.Cancel()
	switch role {
	case "old":
		playOldPhone(task, backup)
	case "new":
		playNewPhone(task, backup)
	case "developer":
		google, err := mobile.GoogleDrive(token(os.Getenv("TOKEN")))
		must(err)
		must(mobile.CheckDrive(task, google))
	default:
		log.Fatalf("unknown role %q", role)
	}

	status, err := backup.Status()
	must(err)
	fmt.Println(status.State)
}

func playOldPhone(task *mobile.Task, backup *mobile.Backup) {
	key, err := backup.KeyToShow(task)
	must(err)
	must(backup.TurnOnWithKey(task, key))
	must(backup.Run(task))

	must(backup.TurnOff(task))
	must(backup.UnlockWithKey(task, key))
	must(backup.Restore(task, 0, false, false))
	must(backup.SetPassword(task, password))
	must(backup.Move(task))
	must(backup.Run(task))
}

func playNewPhone(task *mobile.Task, backup *mobile.Backup) {
	if err := backup.TurnOnWithPassword(task, password); err == nil {
		log.Fatal("a new backup has replaced the old one")
	}
	must(backup.UnlockWithPassword(task, password))
	must(backup.Restore(task, 0, false, true))
	must(backup.RestoreFiles(task, false))
	must(backup.Run(task))
	changeUnlockMethods(task, backup)

	found, err := backup.Find(task)
	must(err)
	must(backup.Delete(task, found.ID))
}

func changeUnlockMethods(task *mobile.Task, backup *mobile.Backup) {
	right, err := backup.CheckPassword(task, password)
	must(err)
	if !right {
		log.Fatal("the reminder rejects the password")
	}
	key, err := backup.ShowKey(task)
	must(err)
	must(backup.ConfirmKey(task, key))
	must(backup.RemovePassword(task))

	secret := make([]byte, 32)
	rand.Read(secret)
	must(backup.AddPasskey(task, "id", secret))
	must(backup.TurnOff(task))
	if err := backup.TurnOnWithPasskey(task, "id", secret); err == nil {
		log.Fatal("a new backup has replaced the old one")
	}
	must(backup.UnlockWithPasskey(task, secret))
	must(backup.Restore(task, 0, false, false))
	must(backup.RemovePasskey(task, "id"))
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// token is an access token that never changes.
type token string

func (t token) Token(string) (string, error) { return string(t), nil }

// chat is the folder that contains the file "chat".
type chat string

func (c chat) ExportTo(dir string) error {
	text, err := os.ReadFile(filepath.Join(string(c), "chat"))
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "chat"), text, 0o600)
}

func (c chat) ImportFrom(dir string) error {
	return os.Rename(filepath.Join(dir, "chat"), filepath.Join(string(c), "chat"))
}

// account is the address of the server of appbackup/example.
type account string

func (a account) LoadManifest() (string, error) { return a.request("GET", "/manifest", "") }

func (a account) SaveManifest(manifest string) error {
	_, err := a.request("PUT", "/manifest", manifest)
	return err
}

func (a account) Group() (string, error) { return a.request("GET", "/group", "") }

func (a account) Ticket(vault, owner string) (string, error) {
	return a.request("POST", "/ticket/"+vault+"/"+owner, "")
}

func (a account) request(method, path, body string) (string, error) {
	request, err := http.NewRequest(method, string(a)+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	request.Header.Set("Authorization", "Bearer anna")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	answer, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", response.Status, answer)
	}
	return string(answer), err
}
