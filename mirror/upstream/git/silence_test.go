//go:build long

package git

import (
	"fmt"
	"strings"
	"testing"

	"modmirror/mirror/base/credential"
)

func TestPacketTraceStaysOutOfMessages(t *testing.T) {
	var messages strings.Builder
	trace := &packetTrace{limit: new(silenceLimit), liftAt: tracePackEnd, messages: &messages}
	for _, step := range []struct {
		output        string
		heard, lifted bool
	}{
		{"warning: one\npack", false, false},
		{"et:        fetch< 0000\n", true, false},
		{"packet:        fetch< " + strings.Repeat("long", maxError) + "\n", true, false},
		{"packet:     sideband< \\1\n", true, false},
		{"packet:     sideband< 0000\nfatal: two\n", true, true},
	} {
		trace.Write([]byte(step.output))
		heard, lifted := trace.limit.heard.Swap(false), trace.limit.lifted.Load()
		if heard != step.heard || lifted != step.lifted {
			t.Errorf("after %.40q: heard %v, lifted %v; want %v, %v", step.output, heard, lifted, step.heard, step.lifted)
		}
	}

	if got, want := messages.String(), "warning: one\nfatal: two\n"; got != want {
		t.Errorf("messages = %q, want %q", got, want)
	}
}

// The test runs real git, because the limit depends on the wording of its trace.
func TestTraceShowsBeginAndEndOfPack(t *testing.T) {
	t.Parallel()
	rig := newRig(t)
	rig.commit("acme/app", "a.go: package app", "v1.0.0")
	s := rig.sourceAt(rig.server(), credential.Bearer("s3cret"))
	if err := getGoMod(t, s); err != nil {
		t.Fatal(err)
	}

	for i, packet := range []string{tracePackBegin, tracePackEnd} {
		rig.commit("acme/app", fmt.Sprint("a.go: package app // ", i))
		r, limit := s.only(), new(silenceLimit)
		err := r.remote.contactHost(t.Context(), commitLane, func(c call) error {
			c.trace = &packetTrace{limit: limit, liftAt: packet}
			_, err := r.run(t.Context(), c, "fetch", "--quiet", c.url, "main")
			return err
		})
		if err != nil || !limit.lifted.Load() {
			t.Errorf("the trace lacks %q, or the fetch failed: %v", packet, err)
		}
	}
}
