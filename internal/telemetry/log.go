// Package telemetry provides logging, Prometheus metrics and systemd status notifications.
package telemetry

import (
	"os"

	"github.com/coreos/go-systemd/v22/journal"
	"go.uber.org/zap"
	"go.uber.org/zap/buffer"
	"go.uber.org/zap/zapcore"
	"golang.org/x/term"
)

// NewLogger returns a logger for standard error. It writes text on a terminal and in the journal, otherwise JSON. Lines
// for the journal start with their level (sd-daemon(3)) and have no time.
func NewLogger(level zap.AtomicLevel) *zap.Logger {
	toJournal, err := journal.StderrIsJournalStream()
	if err != nil {
		// JOURNAL_STREAM may have been inherited from another process.
		toJournal = false
	}
	return newLogger(zapcore.Lock(os.Stderr), level, toJournal, term.IsTerminal(int(os.Stderr.Fd())))
}

func newLogger(w zapcore.WriteSyncer, level zapcore.LevelEnabler, toJournal, terminal bool) *zap.Logger {
	c := zap.NewProductionEncoderConfig()
	c.TimeKey = "time"
	c.MessageKey = "message"
	c.NameKey = "part"
	c.EncodeTime = zapcore.RFC3339NanoTimeEncoder
	c.EncodeDuration = zapcore.StringDurationEncoder
	c.CallerKey = zapcore.OmitKey
	c.StacktraceKey = zapcore.OmitKey
	if toJournal {
		c.TimeKey = zapcore.OmitKey
		c.LevelKey = zapcore.OmitKey
	}

	enc := zapcore.NewJSONEncoder(c)
	if terminal || toJournal {
		c.ConsoleSeparator = " "
		c.EncodeTime = zapcore.TimeEncoderOfLayout("15:04:05.000")
		enc = zapcore.NewConsoleEncoder(c)
	}
	if toJournal {
		enc = journalEncoder{enc}
	}
	return zap.New(zapcore.NewCore(enc, w, level))
}

// journalEncoder writes the syslog level at the start of each line.
type journalEncoder struct{ zapcore.Encoder }

// Clone implements [zapcore.Encoder]. [zap.Logger.With] calls it.
func (e journalEncoder) Clone() zapcore.Encoder { return journalEncoder{e.Encoder.Clone()} }

func (e journalEncoder) EncodeEntry(entry zapcore.Entry, fields []zapcore.Field) (*buffer.Buffer, error) {
	line, err := e.Encoder.EncodeEntry(entry, fields)
	if err != nil {
		return nil, err
	}
	defer line.Free()

	out := buffers.Get()
	out.AppendByte('<')
	out.AppendInt(int64(syslogLevel(entry.Level)))
	out.AppendByte('>')
	_, err = out.Write(line.Bytes())
	return out, err
}

var buffers = buffer.NewPool()

// syslogLevel returns the number of a level in syslog(3).
func syslogLevel(l zapcore.Level) int {
	switch {
	case l >= zapcore.DPanicLevel:
		return 2
	case l == zapcore.ErrorLevel:
		return 3
	case l == zapcore.WarnLevel:
		return 4
	case l == zapcore.InfoLevel:
		return 6
	default:
		return 7
	}
}
