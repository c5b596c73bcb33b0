//go:build long

package catalog

import (
	"crypto/sha256"
	"fmt"
	"testing"
	"time"
)

// The log crosses both old limits, and repeats entries before and after their deletion. The digest
// comes from code whose newest feature level is 12.
func TestOldAuditLogReplaysToSameCatalog(t *testing.T) {
	t.Parallel()

	m := newMachine(t)
	commands := []Command{ClusterCommand{"C"}, LevelCommand{claimsLevel, "N"}}
	for i := range 1150 {
		a := Audit{Time: time.Unix(int64(1+i/3), 0), Actor: "root@host", Action: "remove", Reason: fmt.Sprint(i)}
		if i%6 == 0 {
			a.Action = []string{"token revoke own", "token shrink"}[i/6%2]
		}
		commands = append(commands, AuditCommand{a})
	}
	m.apply(append(commands, commands[2], commands[3], commands[900])...)

	const want = "3ece757c31edc99b"
	if got := fmt.Sprintf("%.8x", sha256.Sum256([]byte(dump(t, m.catalog)))); got != want {
		t.Errorf("digest of the catalog: got %s, want %s", got, want)
	}
}
