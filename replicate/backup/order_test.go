package backup

import (
	"fmt"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

// outgrow commits more entries and versions than the tests in this file lose by a rollback.
func (v vault) outgrow() {
	for i := range 6 {
		_, err := v.s.publishPrivate(fmt.Sprintf("v1.9.%d", i), otherText, nil)
		must(v.s.t, err)
	}
}

func TestBackupRefusesMirrorThatHasLostAnUpload(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		snapshot := v.s.snapshot()
		_, err := v.s.publishPrivate("v1.1.0", firstText, &artifact.Provenance{By: "ci", Time: time.Now()})
		must(t, err)
		last := v.backup(Options{}).Generation

		v.s = snapshot
		_, err = v.try(Options{Keep: 1})
		wantError(t, err, "it is behind")
		wantError(t, err, "modmirror restore "+v.String())

		v.outgrow()
		_, err = v.try(Options{Keep: 1})
		wantError(t, err, "has changes that this mirror has lost")
		v.restores(last)
	})
}

// A revocation changes no version. The advice keeps the revocations of both sides.
func TestBackupRefusesMirrorThatHasLostARevocation(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		v.addSecrets()
		v.addToken("other")
		snapshot := v.s.snapshot()
		key := v.withdrawSecrets()
		v.backup(Options{})

		v.s = snapshot
		v.s.revoke("other")
		v.outgrow()
		_, err := v.try(Options{Keep: 1})
		wantError(t, err, "run modmirror restore "+v.String())

		o := v.options()
		o.Dir, o.Replace = v.s.dir, true
		v.wantWithdrawn(o, key, "token revoked: other", "modmirror import "+v.s.dir)
	})
}
