package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"html"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"github.com/godbus/dbus/v5"

	"coffer/internal/config"
)

// sendDesktop shows a message on the user's desktop.
func sendDesktop(ctx context.Context, _ *config.Notify, _ *secretCache, m Message) error {
	title, body, _ := strings.Cut(m.Text, "\n")

	// An urgent message stays until the user closes it.
	urgent := m.Event == string(Started) || m.Event == string(Reminder) || m.Event == string(Alert)
	var cmd *exec.Cmd
	switch runtime.GOOS {
	case "windows":
		cmd = toast(ctx, title, body, urgent)
	case "darwin":
		cmd = banner(ctx, title, body)
	default:
		return callBus(ctx, title, body, urgent)
	}

	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("notifying the desktop: %w: %s", err, bytes.TrimSpace(out))
	}
	return nil
}

// toastScript shows the notification in $COFFER_TOAST. It borrows PowerShell's application ID, because Windows only
// shows notifications from installed applications.
const toastScript = `$ErrorActionPreference = 'Stop'; ` +
	`$xml = [Windows.Data.Xml.Dom.XmlDocument, Windows.Data.Xml.Dom, ContentType = WindowsRuntime]::new(); ` +
	`$xml.LoadXml($env:COFFER_TOAST); ` +
	`$toast = [Windows.UI.Notifications.ToastNotification, Windows.UI.Notifications, ContentType = WindowsRuntime]::new($xml); ` +
	`[Windows.UI.Notifications.ToastNotificationManager, Windows.UI.Notifications, ContentType = WindowsRuntime]::` +
	`CreateToastNotifier('{1AC14E77-02E7-4E5D-B744-2EB1AE5198B7}\WindowsPowerShell\v1.0\powershell.exe').Show($toast)`

// toast returns the command that shows a notification on Windows. The text may contain file names, so it is passed in
// the environment rather than embedded in the script.
func toast(ctx context.Context, title, body string, urgent bool) *exec.Cmd {
	begin, end := `<toast>`, `</toast>`
	if urgent {
		// A reminder stays on screen only if it has a button.
		begin = `<toast scenario="reminder">`
		end = `<actions><action activationType="system" arguments="dismiss" content=""/></actions></toast>`
	}

	b := bytes.NewBufferString(begin + `<visual><binding template="ToastGeneric">`)
	for _, line := range []string{"coffer", title, body} {
		text := xml.StartElement{Name: xml.Name{Local: "text"}}
		_ = xml.NewEncoder(b).EncodeElement(line, text) // never fails for a string
	}

	cmd := exec.CommandContext(ctx, "powershell.exe", "-NoProfile", "-NonInteractive", "-Command", toastScript)
	cmd.Env = append(os.Environ(), "COFFER_TOAST="+b.String()+`</binding></visual>`+end)
	return cmd
}

// banner returns the command that shows a notification on macOS. The text is passed on standard input, because
// arguments are visible to all users.
func banner(ctx context.Context, title, body string) *exec.Cmd {
	texts, _ := json.Marshal([]string{title, body}) // never fails for strings
	cmd := exec.CommandContext(ctx, "/usr/bin/osascript", "-l", "JavaScript")
	cmd.Stdin = strings.NewReader("var texts = " + string(texts) + `
var app = Application.currentApplication()
app.includeStandardAdditions = true
app.displayNotification(texts[1], {withTitle: "coffer", subtitle: texts[0]})`)
	return cmd
}

// callBus shows a message with org.freedesktop.Notifications.
func callBus(ctx context.Context, title, body string, urgent bool) error {
	address := config.SessionBus()
	if address == "" {
		return &permanentError{errors.New("no desktop: there is no session bus")}
	}
	conn, err := dbus.Connect(address, dbus.WithContext(ctx))
	if err != nil {
		return fmt.Errorf("notifying the desktop: %w", err)
	}
	defer conn.Close()

	// The specification calls 1 normal, and 2 critical.
	urgency := byte(1)
	if urgent {
		urgency = 2
	}

	// The arguments of Notify are the program, the ID of a notification to replace (none), icon, title, body, actions,
	// hints and timeout (the default). The body may contain markup, so it is escaped.
	call := conn.Object("org.freedesktop.Notifications", "/org/freedesktop/Notifications").CallWithContext(ctx,
		"org.freedesktop.Notifications.Notify", 0, "coffer", uint32(0), "drive-harddisk", title, html.EscapeString(body),
		[]string{}, map[string]dbus.Variant{"urgency": dbus.MakeVariant(urgency)}, int32(-1))
	if call.Err != nil {
		return fmt.Errorf("notifying the desktop: %w", call.Err)
	}
	return nil
}
