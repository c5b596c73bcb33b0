package e2e

import "testing"

func TestDryRunRefusesWhatTheImportRefuses(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		flags        []string
		policy, want string
	}{
		"an offline mirror": {flags: []string{"--offline"}, want: "cannot verify a new public version"},
		"a denied module":   {policy: "rules:\n- {deny: example.com/public, reason: unwanted}\n", want: "unwanted"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newMoveSite(t)
			public := stockOld(s, "example.com/public@v1.0.0")
			stockOld(s, movePrivate+"/own@v1.0.0")
			s.Start(append(moveConfig(s, ""), c.flags...)...)
			if c.policy != "" {
				file := s.Write(s.Dir+"/policy.yaml", c.policy)
				s.WantExit(s.Command(s.Bin, "policy", "apply", file, "--data-dir", s.Data), 0)
			}

			refused := "refused    " + public.String()
			s.WantExit(s.ImportCommand("store", "--dry-run"), 1, refused, c.want, "1 to import")
			if n := s.UpstreamRequests("/lookup/"); n > 0 {
				t.Errorf("the dry run caused %d lookups", n)
			}
			s.WantExit(s.ImportCommand("store"), 1, refused, c.want, "1 imported")
		})
	}
}
