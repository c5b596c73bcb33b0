package cli

import (
	"errors"
	"os"
	"strings"
	"testing"

	"modmirror/cmd/internal/config"
)

func TestRemoteAddressIsNotTakenForALocalPath(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := errors.Join(os.MkdirAll("old:/dir", 0o700), os.WriteFile("old:/dir/modmirror-backup", nil, 0o600)); err != nil {
		t.Fatal(err)
	}

	for want, places := range map[string][]string{
		"refused": {"s3:host/bucket", "s3:/bucket", "host:/dir", "me@host:b.tar", "[::1]:/dir", "10.0.0.11:22/dir",
			`\\nas\share`, "ftp://host", "old:", "nas-01:22/dir"},
		"accepted": {"-", "dir", "./host:/dir", "/mnt/host:dir", "mirror-2026-03-01T14:30:00+00:00.tar"},
		"warned":   {"old:/dir"},
	} {
		for _, place := range places {
			var log strings.Builder
			_, err := openBackupBucket(config.Build{}, nil, place, &log)

			got := "accepted"
			if err != nil {
				got = "refused"
			} else if log.Len() > 0 {
				got = "warned"
			}
			if got != want {
				t.Errorf("%s: got %s, want %s", place, got, want)
			}
		}
	}
}
