package cli

import (
	"strings"
	"testing"
)

func TestFormerVariableOfAPeerCertificateIsRefused(t *testing.T) {
	for _, part := range []string{"CA", "CERT", "KEY"} {
		t.Run(part, func(t *testing.T) {
			t.Setenv("MODMIRROR_TLS_"+part, "file.pem")

			// The invalid flag keeps a node from starting if the variable is ignored.
			serve := []string{"serve", "--offline", "--voters=2"}
			advice := "rename it to MODMIRROR_PEER_" + part
			wantOutput(t, serve, 2, advice)

			t.Setenv("MODMIRROR_PEER_"+part, "file.pem")
			if out := wantOutput(t, serve, 2, "--voters"); strings.Contains(out, advice) {
				t.Errorf("the former variable is refused beside its successor:\n%s", out)
			}
		})
	}
}
