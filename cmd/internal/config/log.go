package config

import (
	"fmt"
	"io"
	"log/slog"

	"github.com/spf13/pflag"
)

// ParseLevel parses the value of --log-level.
func ParseLevel(text string) (level slog.Level, err error) {
	if err := level.UnmarshalText([]byte(text)); err != nil {
		return 0, Errorf("--log-level: %q is not one of debug, info, warn, error", text)
	}
	return level, nil
}

// LoggerAt returns a logger that writes to w in the given --log-format. The level may change while
// the logger is in use. The logger redacts credentials in URLs.
func LoggerAt(w io.Writer, format string, level slog.Leveler) (*slog.Logger, error) {
	opts := &slog.HandlerOptions{Level: level, ReplaceAttr: redactAttr}
	switch format {
	case "text":
		return slog.New(slog.NewTextHandler(w, opts)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, opts)), nil
	}
	return nil, Errorf("--log-format: %q is neither text nor json", format)
}

func redactAttr(_ []string, a slog.Attr) slog.Attr {
	switch a.Value.Kind() {
	case slog.KindString:
		a.Value = slog.StringValue(HideCredentials(a.Value.String()))
	case slog.KindAny:
		switch v := a.Value.Any().(type) {
		case error, fmt.Stringer:
			if s := fmt.Sprint(v); HideCredentials(s) != s {
				a.Value = slog.StringValue(HideCredentials(s))
			}
		}
	}
	return a
}

// AccessLog holds the settings for the access log.
type AccessLog struct {
	File    string // empty if the access log is disabled
	Private bool
}

func (c *AccessLog) flags(fs *pflag.FlagSet) {
	fs.StringVar(&c.File, "access-log", "", "append a line of JSON for each request to this `file`; -: standard output")
	fs.BoolVar(&c.Private, "access-log-private", false, "include the names of private modules in the access log")
}
