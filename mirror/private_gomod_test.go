package mirror_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/gate"
)

// A proxy sends a half-written go.mod with a matching Content-Length, and it may parse. Only the
// zip shows that its end is missing.
func TestPrivateHalfWrittenMod(t *testing.T) {
	const (
		first = "module corp.example/team/secret\n"
		whole = first + "\ngo 1.21\n"
	)
	crlf, large := strings.ReplaceAll(whole, "\n", "\r\n"), whole+strings.Repeat("// much to say\n", 5000)
	for name, tt := range map[string]struct {
		inZip, sent string
		refused     bool
	}{
		"cut after a line":            {whole, first, true},
		"cut in the path":             {whole, first[:22], true},
		"cut in a block":              {whole + "require (\n)\n", whole + "require (\n", true},
		"cut, and large":              {large, large[:len(large)-1], true},
		"cut, with CRLF in the zip":   {crlf, first, true},
		"cut, with none in the zip":   {"", first[:22], true},
		"whole, with CRLF in the zip": {crlf, whole, false},
		"whole, with none in the zip": {"", first, false},
		"written by the proxy":        {"", whole, false},
		"ident in .gitattributes":     {whole + "// $Id: 1234 $\n", whole + "// $Id$\n", false},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g := rig.New(t, rig.Served)
			archive := rig.SecretV.String() + "\n-- secret.go --\npackage secret\n"
			if tt.inZip != "" {
				archive += "-- go.mod --\n" + tt.inZip
			} else {
				archive += "-- go.mod/readme --\nA directory is no go.mod.\n"
			}
			g.Up.Add(archive)
			g.Up.Tamper(rig.SecretV, artifact.Mod, func([]byte) []byte { return []byte(tt.sent) })
			want := tt.sent
			if tt.refused {
				for _, k := range rig.Kinds {
					g.Want(rig.SecretPath+"v1.0.0."+k.String(), 502, "go.mod is truncated")
				}
				g.Up.Heal()
				want = string(g.Up.Artifact(rig.SecretV, artifact.Mod))
			}
			if got := g.Want(rig.SecretPath+"v1.0.0.mod", 200, "").Body; got != want {
				t.Errorf("go.mod = %.80q, want %.80q", got, want)
			}
		})
	}
}

func TestTypoInPrivateModRaisesNoAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewPrivateCluster(t)
		c.Up.Add(rig.SecretV.String() + "\n-- go.mod --\nmodule " + rig.SecretV.Path + "\nrequire (\n<<<<<<< HEAD\n)\n")

		for _, n := range c.Nodes {
			for _, k := range rig.Kinds {
				body := n.Want(rig.SecretPath+"v1.0.0."+k.String(), 403, "go.mod:3: ").Body
				if !strings.Contains(body, "release a new version") || strings.Contains(body, "try again") || strings.Contains(body, "operator") {
					t.Errorf("got %q, want advice to release a new version, and none to retry", body)
				}
			}
		}
		for _, n := range c.Nodes {
			if got := n.Metric("verification_failures_total") + n.Metric("private_source_failures_total"); got != 0 {
				t.Errorf("got %v alarms, want none", got)
			}
			n.NothingStored()
		}
	})
}

// The record decides first, so a typo cannot hide that a stored version was changed.
func TestTypoInChangedPrivateModRaisesAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewPrivateRig(t, func(c *rig.Setup) { c.HotBytes = 1 })
		large := rig.SecretV.String() + "\n-- go.mod --\nmodule " + rig.SecretV.Path + "\n" + strings.Repeat("// a blob\n", artifact.MaxInline)
		g.Up.Add(large)
		g.Want(rig.SecretPath+"v1.0.0.mod", 200, "module")
		synctest.Wait() // a prefetch may still read the go.mod

		man, _ := g.Index.Manifest(t.Context(), rig.SecretV)
		if err := g.Store.Remove(man.Mod.Digest); err != nil {
			t.Fatal(err)
		}
		g.Up.Add(large + "require typo\n")
		g.Want(rig.SecretPath+"v1.0.0.mod", 503, "checksum mismatch")
		if got := g.Metric("verification_failures_total", gate.FailSum); got == 0 {
			t.Error("got no alarm")
		}
	})
}
