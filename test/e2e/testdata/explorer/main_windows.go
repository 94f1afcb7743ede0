// Explorer plays the other programs of a Windows computer. A program that it starts sees a double-click.
//
//	explorer open PROGRAM    start the program, with more arguments if there are any
//	explorer browse FILE     play the browser: copy the file to C:\opened.html
//	explorer lock FILE...    open the files for nobody else, until the input ends
//	explorer rename OLD NEW  rename a folder
//	explorer get KEY VALUE   print a value of this user's registry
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
