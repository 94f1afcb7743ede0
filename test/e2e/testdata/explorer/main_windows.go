// Explorer simulates other programs on a Windows machine. A program that it starts appears to have been
// double-clicked.
//
//	explorer open PROGRAM    start the program, passing on any further arguments
//	explorer browse FILE     act as the browser by copying the file to C:\opened.html
//	explorer lock FILE...    hold the files open exclusively until standard input is closed
//	explorer rename OLD NEW  rename a folder
//	explorer get KEY VALUE   print a value from the current user's registry
package main

import (
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"
)

func main() {
	switch args := os.Args[2:]; os.Args[1] {
	case "open":
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Stdin = os.Stdin
		cmd.Stdout = os.Stdout
		cmd.Stderr = os.Stderr
		fmt.Println("Ended:", cmd.Run())
	case "browse":
		page, err := os.ReadFile(args[0])
		if err != nil {
			log.Fatal(err)
		}
		if err := os.WriteFile(`C:\opened.new`, page, 0o600); err != nil {
			log.Fatal(err)
		}
		if err := os.Rename(`C:\opened.new`, `C:\opened.html`); err != nil {
			log.Fatal(err)
		}
	case "lock":
		for _, file := range args {
			if _, err := windows.CreateFile(windows.StringToUTF16Ptr(file), windows.GENERIC_WRITE, 0, nil, windows.OPEN_EXISTING, 0, 0); err != nil {
				log.Fatal(err)
			}
		}
		fmt.Println("locked")
		_, _ = io.Copy(io.Discard, os.Stdin)
	case "rename":
		if err := os.Rename(args[0], args[1]); err != nil {
			log.Fatal(err)
		}
	case "get":
		key, _ := registry.OpenKey(registry.CURRENT_USER, args[0], registry.QUERY_VALUE)
		value, _, _ := key.GetStringValue(args[1])
		fmt.Print(value)
	}
}
