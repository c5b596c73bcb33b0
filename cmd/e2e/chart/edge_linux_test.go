package chart

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
)

// The steps of docs/kubernetes.md give edges that become ready on empty volumes, with one token.
func TestEdgesStart(t *testing.T) {
	binary, err := filepath.Abs("../../../bin/modmirror") // from make build
	check(t, err)
	s := &site{t: t, binary: binary, dir: t.TempDir(), subnet: fmt.Sprintf("127.%d.%d", 1+rand.N(250), rand.N(250))}
	s.upgrade(1, false)
	token := &core.Secret{Data: map[string][]byte{}}
	token.Data["edge-token"], err = s.client(t.Context(), 0, "token add ci-cluster --edge --read example.com").Output()
	check(t, err)

	o := render(t, fmt.Sprintf("edge: {centre: 'http://%s', tokenSecret: edge-token}", s.address(0, 3000)), nil)
	maps.Copy(s.installed, o)
	s.installed["Secret/edge-token"] = token
	for pod := 1; pod <= 2; pod++ {
		s.start(get[apps.Deployment](t, o, "modmirror").Spec.Template.Spec, pod)
		s.waitFor(0, "status", func(string) bool {
			resp, err := http.Get("http://" + s.address(pod, 3000) + "/readyz")
			return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
		})
	}
}
