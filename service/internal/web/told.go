package web

import (
	"slices"
	"strings"

	"coffer/internal/errhint"
	"coffer/internal/human"
)

// The limits of the lines that a flow tells. They bound the memory of a flow that runs for days.
const (
	maxMessages     = 120 // a command lists up to 100 gaps
	maxMessageLines = 30
	maxLineBytes    = 2000
)

// message is a line that a flow has told, and the indented lines after it.
type message struct {
	Tone  string // "", "ok", "warn" or "bad"
	Lines []string
}

// tones are the marks at the beginning of a line. The escape is a tick, which only a flow may print.
var tones = map[string]string{"\u2713": "ok", "!": "warn", "✗": "bad"}

// Icon returns the name of the message's icon, or "".
func (m message) Icon() string {
	if m.Tone == "warn" || m.Tone == "bad" {
		return "problem"
	}
	return m.Tone
}

// messageOf describes an error, and what to do about it.
func messageOf(err error) *message {
	if err == nil {
		return nil
	}

	text := strings.TrimSpace(human.Sentence(err.Error()) + "\n" + errhint.Of(err))
	return &message{Tone: "bad", Lines: strings.Split(text, "\n")}
}

// transcript is a list of messages with a limited size. Its methods never change a message that a copy contains.
type transcript struct {
	Messages []message
	Dropped  int // messages and lines that had no room
}

// tell adds a line of [ask.Face.Tell]. An indented line without a mark continues the last message. Any other line
// begins a new one.
func (t transcript) tell(line string) transcript {
	text := strings.TrimSpace(line)
	if text == "" {
		return t
	}
	if len(text) > maxLineBytes {
		text = strings.ToValidUTF8(text[:maxLineBytes], "") + "…"
	}

	mark, rest, _ := strings.Cut(text, " ")
	if tone := tones[mark]; tone != "" {
		return t.add(message{Tone: tone, Lines: []string{rest}})
	}
	if line[0] != ' ' || len(t.Messages) == 0 {
		return t.add(message{Lines: []string{text}})
	}

	t.Messages = slices.Clone(t.Messages)
	last := &t.Messages[len(t.Messages)-1]
	if len(last.Lines) == maxMessageLines {
		t.Dropped++
		return t
	}
	last.Lines = append(slices.Clip(last.Lines), text)
	return t
}

// add appends m. If there is no room, the oldest message that is not a warning goes, or else the oldest warning.
func (t transcript) add(m message) transcript {
	t.Messages = append(slices.Clip(t.Messages), m)
	if len(t.Messages) <= maxMessages {
		return t
	}

	oldest := max(0, slices.IndexFunc(t.Messages[:maxMessages], func(m message) bool { return m.Tone != "warn" }))
	t.Messages = slices.Delete(t.Messages, oldest, oldest+1)
	t.Dropped++
	return t
}

// followedBy returns t, followed by the messages of later that t does not contain.
func (t transcript) followedBy(later transcript) transcript {
	earlier := t.Messages
	for _, m := range later.Messages {
		same := func(old message) bool { return old.Tone == m.Tone && slices.Equal(old.Lines, m.Lines) }
		if !slices.ContainsFunc(earlier, same) {
			t = t.add(m)
		}
	}
	t.Dropped += later.Dropped
	return t
}

// warnings returns the messages that begin with "!".
func (t transcript) warnings() transcript {
	warnings := slices.DeleteFunc(slices.Clone(t.Messages), func(m message) bool { return m.Tone != "warn" })
	return transcript{Messages: warnings}
}

// withoutTicks returns t with plain messages in place of those with a tick. On the last screen of a flow that has not
// done everything, a tick would look like a success.
func (t transcript) withoutTicks() transcript {
	t.Messages = slices.Clone(t.Messages)
	for i, m := range t.Messages {
		if m.Tone == "ok" {
			t.Messages[i].Tone = ""
		}
	}
	return t
}
