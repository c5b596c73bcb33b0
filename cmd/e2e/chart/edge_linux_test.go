package chart

import (
	"fmt"
	"maps"
	"net/http"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
)

// The steps of docs/kubernetes.md give edges that become ready on empty volumes, with one token.
func TestEdgesStart(t *testing.T) {
	s := newSite(t)
	s.upgrade(1, false)
	token, err := s.client(t.Context(), 0, "token add ci-cluster --edge --read example.com").Output()
	check(t, err)

	o := render(t, fmt.Sprintf("edge: {centre: 'http://%s', tokenSecret: edge-token}", s.address(0, 3000)), nil)
	maps.Copy(s.installed, o)
	s.installed["Secret/edge-token"] = &core.Secret{Data: map[string][]byte{"edge-token": token}}
	for pod := 1; pod <= 2; pod++ {
		s.start(get[apps.Deployment](t, o, "modmirror").Spec.Template.Spec, pod)
		s.waitFor(0, "status", func(string) bool {
			resp, err := http.Get("http://" + s.address(pod, 3000) + "/readyz")
			return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
		})
	}
}
