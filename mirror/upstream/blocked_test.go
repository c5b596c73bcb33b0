package upstream

import (
	"context"
	"net/http"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/egress"
)

func TestBlockOfOneRepository(t *testing.T) {
	page := &egress.Error{Status: http.StatusForbidden, Page: true}
	var b blockage
	for i, step := range []struct {
		module  string
		err     error
		blocked bool
	}{
		{"lib", nil, false},
		{"typo", page, false},
		{"lib", page, true},
		{"typo", page, true},
		{"lib", &Error{Err: context.DeadlineExceeded}, true},
		{"lib", &Error{Status: http.StatusUnauthorized}, false},
		{"typo", &egress.Error{Status: http.StatusForbidden}, true},
		{"lib", nil, false},
	} {
		b.note(request{module: module.Version{Path: step.module}, path: "/" + step.module + "/@latest"}, step.err)

		_, whole := b.last()
		check, _ := b.nextCheck()
		if whole != step.blocked || check.path != "/lib/@v/list" {
			t.Errorf("step %d: blocked is %t, and the check asks for %s", i, whole, check.path)
		}
	}
}
