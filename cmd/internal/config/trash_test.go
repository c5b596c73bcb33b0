package config

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
)

func TestUnsetTrashKeepCoversTheRestoreWindow(t *testing.T) {
	for args, wantDays := range map[string]time.Duration{
		"--bucket s3://name --bucket-keep 720h":                   30,
		"--bucket s3://name --bucket-keep 24h":                    7,
		"--bucket s3://name --bucket-keep 720h --trash-keep 168h": 7,
		"--bucket-keep 720h":                                      7,
	} {
		var c Node
		fs := pflag.NewFlagSet("", pflag.ContinueOnError)
		c.Flags(fs)
		err := errors.Join(fs.Parse(strings.Fields(args)), Load(fs, new(Node).Flags))
		if want := wantDays * 24 * time.Hour; err != nil || c.Garbage.TrashKeep != want {
			t.Errorf("%s: got %v, %v; want %v", args, c.Garbage.TrashKeep, err, want)
		}
	}
}
