// Command checkdrive tests the Google Drive adapter of package appbackup against the real service:
//
//	go run ./appbackup/checkdrive < FILE
//
// FILE contains an access token with the scope https://www.googleapis.com/auth/drive.appdata. The token comes from
// standard input so that it does not appear in the process list. The check sends about 2,400 requests, touches only
// its own files in the hidden folder of the token's app, and deletes them again.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"

	"coffer/appbackup"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := check(ctx, os.Stdin, os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "checkdrive:", err)
		os.Exit(1)
	}
}

func check(ctx context.Context, in io.Reader, out io.Writer) error {
	var token string
	if _, err := fmt.Fscan(in, &token); err != nil {
		return fmt.Errorf("reading an access token for %s from standard input: %w", appbackup.GoogleScope, err)
	}

	fmt.Fprintln(out, "Checking Google Drive. This takes several minutes.")
	drive := appbackup.GoogleDrive(func(context.Context, string) (string, error) { return token, nil })
	if err := appbackup.CheckDrive(ctx, drive); err != nil {
		return err
	}
	fmt.Fprintln(out, "Google Drive passed the check.")
	return nil
}
