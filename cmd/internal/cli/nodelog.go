package cli

import (
	"bytes"
	"io"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/report/logqueue"
)

// openNodeLog returns the logger of a node. It writes to out through a queue, so a slow reader of
// the log cannot block the node. It stores the queue in c.Origin.Log, which the caller must close.
func openNodeLog(out io.Writer, c *config.Node) *slog.Logger {
	newLogger := func(w io.Writer) *slog.Logger {
		logger, _ := config.LoggerAt(w, c.LogFormat, &c.Origin.Level) // c.Check has validated the format
		return logger
	}
	c.Origin.Log = logqueue.New(out, func(dropped int) []byte {
		var line bytes.Buffer
		newLogger(&line).Error("log lines were dropped here because the log collector or disk did not accept them",
			"lines", dropped)
		return line.Bytes()
	})

	if c.Build.OwnsProcess {
		log.SetOutput(c.Origin.Log) // net/http uses the standard logger

		// Catch SIGPIPE, which would kill the node when the process reading its log exits. We
		// cannot use signal.Ignore, because git subprocesses would inherit the ignored signal.
		signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	}
	return newLogger(c.Origin.Log)
}
