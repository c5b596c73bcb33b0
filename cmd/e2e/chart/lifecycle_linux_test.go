package chart

import "testing"

// The steps of docs/kubernetes.md keep the cluster healthy and its catalog intact.
func TestLifecycle(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.upgrade(3, false)
	s.waitFor(0, "token add survivor --read example.com", has(""))
	s.upgrade(5, false)
	s.waitFor(0, "cluster transfer modmirror-4", has(""))
	s.upgrade(1, false)
	s.upgrade(3, false)
	s.wantCronJob("backup", 0, "")

	s.scaleDown(0)
	s.installed = nil
	s.upgrade(1, true)
	s.upgrade(3, false)
	s.waitFor(2, "token list", has("survivor"))
}
