package mirror_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/mirror/mirrortest/rig"
)

func TestRefusalNamesGoGet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		g.Lib("v1.0.0")
		g.Lib("v1.1.0")

		const command = "\nrun: go get example.com/lib@v1.0.0"
		g.Apply("rules: [{deny: example.com/lib, versions: v1.1}]")
		for file, want := range map[string]string{
			"v1.1.0.zip":  command + "\n",
			"v1.1.0.info": command + " or, if you do not build it: go mod edit -exclude=example.com/lib@v1.1.0\n",
		} {
			g.Want(rig.LibPath+"@v/"+file, 403, want)
		}

		g.Apply("rules: [{deny: example.com/lib}]")
		if body := g.Want(rig.LibPath+"@v/v1.1.0.zip", 403, "none found").Body; strings.Contains(body, "go get") {
			t.Errorf("no version is allowed, but the refusal says:\n%s", body)
		}
	})
}
