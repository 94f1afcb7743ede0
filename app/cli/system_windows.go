package cli

import (
	"io"
	"os"
	"os/exec"

	"golang.org/x/sys/windows"
)

// disableCoreDumps is a no-op on Windows, which writes no crash dumps that could expose the key unless an administrator
// enables them.
func disableCoreDumps() {}

// disableEcho makes the terminal hide what the user types.
func disableEcho(fd int) error {
	var mode uint32
	if err := windows.GetConsoleMode(windows.Handle(fd), &mode); err != nil {
		return err
	}
	return windows.SetConsoleMode(windows.Handle(fd), mode&^windows.ENABLE_ECHO_INPUT)
}

// enableEscapes turns escape codes on, and reports whether the terminal understands them.
func enableEscapes(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	h, mode := windows.Handle(f.Fd()), uint32(0)
	return windows.GetConsoleMode(h, &mode) == nil &&
		windows.SetConsoleMode(h, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) == nil
}

// closeConsole closes the console window that Windows opened for this process. Failure is harmless.
func closeConsole() {
	_, _, _ = windows.NewLazySystemDLL("kernel32.dll").NewProc("FreeConsole").Call()
}

// detachSession does nothing on Windows. On Unix, it detaches a command from the terminal so that Ctrl-C does not kill
// the browser that the command opens. Windows already starts the browser outside this console.
func detachSession(*exec.Cmd) {}
