package server

import (
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/web"
	"modmirror/mirror/web/layout"
)

// An event of the mirror is shown completely, without control characters from other hosts.
func TestActivityOfMirror(t *testing.T) {
	var n Node
	n.onEvent(gate.Event{What: gate.Refused, Module: module.Version{Path: "example.com/a", Version: "v1.0.0"}, Kind: artifact.Zip, Bytes: 7,
		Source: "node b\x1b[1m", Reason: "checksum mismatch"})
	all, _ := n.activity.Events()
	want := web.Event{ID: "1", At: all[0].At, State: layout.Bad, Label: "refused", Module: "example.com/a", Version: "v1.0.0", Kind: "zip", Bytes: 7, From: "node b[1m", Reason: "checksum mismatch"}
	if len(all) != 1 || all[0] != want {
		t.Errorf("got %+v, want %+v", all, want)
	}
}
