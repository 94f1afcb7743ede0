package raftstore

import (
	"fmt"
	"io"

	"github.com/hashicorp/go-hclog"
	"go.uber.org/zap"
)

// newRaftLogger returns a logger for the raft library that passes its warnings and errors to log.
func newRaftLogger(log *zap.Logger) hclog.Logger {
	logger := hclog.NewInterceptLogger(&hclog.LoggerOptions{Output: io.Discard, Level: hclog.Off})
	logger.RegisterSink(zapSink{log.Named("raft")})
	return logger
}

// zapSink implements [hclog.SinkAdapter].
type zapSink struct{ log *zap.Logger }

// Accept logs a message at its own level. The arguments are alternating keys and values.
func (s zapSink) Accept(_ string, level hclog.Level, message string, args ...any) {
	if level < hclog.Warn {
		return
	}

	var fields []zap.Field
	for i := 0; i+1 < len(args); i += 2 {
		// An error may quote a hostile member's response.
		value := fmt.Sprintf("%.300s", fmt.Sprint(args[i+1]))
		fields = append(fields, zap.String(fmt.Sprint(args[i]), value))
	}
	if level == hclog.Warn {
		s.log.Warn(message, fields...)
	} else {
		s.log.Error(message, fields...)
	}
}
