// Package testfirefox controls a real Firefox for a test, with the protocol WebDriver BiDi. It needs the Debian package
// firefox-esr.
package testfirefox

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/websocket"

	"coffer/test/need"
	"coffer/test/testuser"
)

// Tab is a tab of Firefox. It is not safe for concurrent use.
type Tab struct {
	conn   *websocket.Conn
	id     string
	lastID int
}

type object = map[string]any

// Start starts Firefox with a new profile. The end of the test closes it.
func Start(t testing.TB) *Tab {
	t.Helper()
	need.Programs(t, "firefox-esr")
	const origin = "http://localhost"

	// Firefox sometimes crashes while it quits. Its crash reporter would then write files after the test.
	m := testuser.New(t, "MOZ_CRASHREPORTER_DISABLE=1")
	m.Write("profile/user.js", "")
	p := m.Start("firefox-esr", "--headless", "--profile", m.Path("profile"),
		"--remote-debugging-port", "0", "--remote-allow-origins", origin)
	listening := regexp.MustCompile(`listening on (ws://\S+)\n`)
	p.WaitUntil("Firefox listens", func() bool { return listening.MatchString(p.Log()) })

	conn, err := websocket.Dial(listening.FindStringSubmatch(p.Log())[1]+"/session", "", origin)
	if err != nil {
		t.Fatal(err)
	}
	tab := &Tab{conn: conn}
	t.Cleanup(func() {
		// Firefox may end before it answers.
		_ = tab.call("browser.close", object{}, nil)
		conn.Close()
		p.Wait()
	})

	err = tab.call("session.new", object{"capabilities": object{}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	var created struct{ Context string }
	err = tab.call("browsingContext.create", object{"type": "tab"}, &created)
	if err != nil {
		t.Fatal(err)
	}
	tab.id = created.Context
	return tab
}

// call sends a command, and stores its result in result, unless that is nil.
func (t *Tab) call(method string, params object, result any) error {
	t.lastID++
	if err := t.conn.SetDeadline(time.Now().Add(testuser.Timeout)); err != nil {
		return err
	}
	if err := websocket.JSON.Send(t.conn, object{"id": t.lastID, "method": method, "params": params}); err != nil {
		return fmt.Errorf("sending %s: %w", method, err)
	}

	var response struct {
		ID             int
		Error, Message string
		Result         json.RawMessage
	}
	for response.ID != t.lastID {
		if err := websocket.JSON.Receive(t.conn, &response); err != nil {
			return fmt.Errorf("waiting for %s: %w", method, err)
		}
	}
	if response.Error != "" {
		return fmt.Errorf("%s: %s: %s", method, response.Error, response.Message)
	}
	if result == nil {
		return nil
	}
	return json.Unmarshal(response.Result, result)
}

// Navigate loads a page. It returns an error if a script of the page interrupts the navigation.
func (t *Tab) Navigate(address string) error {
	return t.call("browsingContext.navigate", object{"context": t.id, "url": address, "wait": "interactive"}, nil)
}

// Evaluate returns the value of an expression that gives a string.
func (t *Tab) Evaluate(expression string) (string, error) {
	var response struct {
		Result           struct{ Value string }
		ExceptionDetails *struct{ Text string }
	}
	params := object{"expression": expression, "target": object{"context": t.id}, "awaitPromise": false}
	if err := t.call("script.evaluate", params, &response); err != nil {
		return "", err
	}
	if response.ExceptionDetails != nil {
		return "", fmt.Errorf("the script has thrown %s", response.ExceptionDetails.Text)
	}
	return response.Result.Value, nil
}

// Click clicks with the mouse at a point of the window.
func (t *Tab) Click(x, y int) error {
	mouse := object{"type": "pointer", "id": "mouse", "actions": []object{
		{"type": "pointerMove", "x": x, "y": y},
		{"type": "pointerDown", "button": 0},
		{"type": "pointerUp", "button": 0},
	}}
	return t.call("input.performActions", object{"context": t.id, "actions": []object{mouse}}, nil)
}

// The codes of WebDriver for some keys.
const (
	keyTab   = "\ue004"
	keyEnter = "\ue006"
	keyShift = "\ue008"
)

func down(key string) object { return object{"type": "keyDown", "value": key} }
func up(key string) object   { return object{"type": "keyUp", "value": key} }

// Type presses a key for each character. "\t" and "\r" are Tab and Enter.
func (t *Tab) Type(text string) error {
	var actions []object
	for _, key := range strings.NewReplacer("\t", keyTab, "\r", keyEnter).Replace(text) {
		actions = append(actions, down(string(key)), up(string(key)))
	}
	return t.press(actions...)
}

// ShiftTab moves the focus back.
func (t *Tab) ShiftTab() error {
	return t.press(down(keyShift), down(keyTab), up(keyTab), up(keyShift))
}

func (t *Tab) press(actions ...object) error {
	keyboard := object{"type": "key", "id": "keyboard", "actions": actions}
	return t.call("input.performActions", object{"context": t.id, "actions": []object{keyboard}}, nil)
}

// Resize sets the size of the window's content.
func (t *Tab) Resize(width, height int) error {
	size := object{"width": width, "height": height}
	return t.call("browsingContext.setViewport", object{"context": t.id, "viewport": size}, nil)
}

// Screenshot returns a PNG of the window's content.
func (t *Tab) Screenshot() ([]byte, error) {
	var shot struct{ Data []byte }
	err := t.call("browsingContext.captureScreenshot", object{"context": t.id}, &shot)
	return shot.Data, err
}
