package git

import (
	"log/slog"
	"strings"
	"testing"
)

func TestLFSPointerIsLogged(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "model.bin: content", "v1.0.0")
	pointer := `version https://git-lfs.github.com/spec/v1\noid sha256:` + strings.Repeat("0", 64) + `\nsize 7`
	r.commit("acme/app", "model.bin: "+pointer, "v1.1.0")

	var log strings.Builder
	s := r.source(func(c *Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) })
	for want, version := range []string{"v1.0.0", "v1.1.0"} {
		_, err := s.fetch(t, "app", version)
		if got := strings.Count(log.String(), "Git LFS"); err != nil || got != want {
			t.Errorf("%s: %d warnings, %v, want %d:\n%s", version, got, err, want, &log)
		}
	}
}
