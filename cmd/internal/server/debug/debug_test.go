package debug

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/mirror/auth/private"
)

func TestConceal(t *testing.T) {
	t.Parallel()
	c := concealer{private.Refused("git.corp.example/pay*,*.secret.example,corp.example/x[0-9]/plans,10.0.0.5,acme*/merger")}
	for text, want := range map[string]string{
		"the source of git.corp.example/pay* fails":         "the source of (private entry 1) fails",
		"*.secret.example,corp.example/x[0-9]/plans":        "(private entry 2),(private entry 3)",
		"GET /git.corp.example/!payroll/@v/list: refused":   "GET (private): refused",
		"line\na.secret.example/m@v1.0.0.":                  "line\n(private)",
		"get https://me:pw@proxy.example/TOKEN/go?key=K x":  "get https://***@proxy.example/*** x",
		"fetch 10.0.0.5/hr/pay.git@v1.0.0 for acme*/merger": "fetch (private) for (private entry 5)",
		"example.com/m@v1.0.0 took 0.25s":                   "example.com/m@v1.0.0 took 0.25s",
	} {
		got, err := c.json(map[string]string{text: text})
		if wanted, _ := (concealer{}).json(map[string]string{want: want}); err != nil || string(got) != string(wanted) {
			t.Errorf("%q became %s (%v), want %q", text, got, err, want)
		}
	}
}

func TestStacksHaveNoArguments(t *testing.T) {
	t.Parallel()
	text := string(stacks())
	if !strings.Contains(text, "TestStacksHaveNoArguments(...)") || strings.Contains(text, "(0x") || strings.Contains(text, "{0x") {
		t.Errorf("the stacks are:\n%s", text)
	}
}

func TestPartsFailAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := Collect(t.Context(), 10, fakeNode(func(ctx context.Context, path string) ([]byte, error) {
			switch strings.TrimPrefix(path, "/v1/debug/") {
			case statusFile:
				<-ctx.Done()
				return nil, ctx.Err()
			case goroutinesFile:
				return nil, errors.New("broken")
			}
			return []byte("ok"), nil
		}))
		failed := map[string]string{statusFile: "no response within 20s", goroutinesFile: "broken"}
		parts := []string{clusterFile, cpuFile, leaksFile, heapFile, metricsFile, mutexFile, settingsFile}
		if !maps.Equal(a.Failed, failed) || !slices.Equal(a.Parts, parts) {
			t.Errorf("the archive has %q, and lacks %q", a.Parts, a.Failed)
		}
	})
}

type fakeNode func(ctx context.Context, path string) ([]byte, error)

func (f fakeNode) Call(ctx context.Context, _, path string, _ []byte) ([]byte, error) {
	return f(ctx, path)
}
