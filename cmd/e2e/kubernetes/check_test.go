//go:build kubernetes

package kubernetes

import "testing"

const checkPod = "modmirror-check-unless-skipupgradechecks"

// wantRefusal runs an upgrade that must fail with the reason, and name the value that skips the checks.
func (s *site) wantRefusal(command, reason string) {
	s.t.Helper()
	out := s.mustRun("! " + command)
	s.wantContains(out, reason)
	s.wantContains(out, "skipUpgradeChecks")
}

// makeParent puts the chart, with the site's values, below a parent that has no objects yet.
const makeParent = `mkdir -p parent/charts parent/templates
	mv deploy/helm parent/charts/modmirror
	echo '{apiVersion: v2, name: parent, version: 1.0.0}' >parent/Chart.yaml
	sed -i -e '1i modmirror:' -e 's/^/  /' values/*`

const addObjectsToParent = `add() { kubectl create "$@" --dry-run=client -o yaml >parent/templates/$1.yaml; }
	add secret generic added --from-file=git-token
	add configmap added --from-file "$CA/ca.pem" --from-literal level=warn
	add serviceaccount added`

const valuesForAddedObjects = `
modmirror:
  secrets: {files: added}
  serviceAccount: {name: added}
  extraVolumes: [{name: ca, configMap: {name: added}}]
  env:
    - {name: SSL_CERT_FILE, value: /ca/ca.pem}
    - {name: MODMIRROR_LOG_LEVEL, valueFrom: {configMapKeyRef: {name: added, key: level}}}
    - {name: AWS_EC2_METADATA_DISABLED, value: "true"}
`

func TestParentChartAddsObjectsInUpgrade(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := newSite(t)
	s.mustRun(makeParent)
	s.useProxyOf(s.mustRun("helm install modmirror ./parent --render-subchart-notes"))
	s.waitVoters(1)
	s.addToken()
	pods := s.podIDs()

	const upgradeParent = "helm upgrade modmirror ./parent -f my-values.yaml "
	s.mustRun(addObjectsToParent)
	s.write("my-values.yaml", valuesForAddedObjects)
	s.wantRefusal(upgradeParent+"--set modmirror.config.max-sise=50GB", "max-size")
	s.wantSamePods(pods)

	s.mustRun(upgradeParent)
	s.waitVoters(1)
	s.wantWorking()
}

// tightLimits admit one pod with commonValues, and none with lower requests.
const tightLimits = `
apiVersion: v1
kind: LimitRange
metadata: {name: team}
spec: {limits: [{type: Container, min: {cpu: 10m}, maxLimitRequestRatio: {memory: 16}}]}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: team}
spec: {hard: {pods: 1}}
`

func TestUpgradeInNamespaceWithLimits(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := newSite(t)
	s.write("limits.yaml", tightLimits)
	s.mustRun("kubectl create -f limits.yaml")
	s.installOne()

	s.wantRefusal(upgrade+"--set config.max-size=50GB", "exceeded quota")
	s.mustRun(upgrade + "--set config.max-size=50GB,skipUpgradeChecks=true")
	s.waitVoters(1)

	s.mustRun(`kubectl patch quota team -p '{"spec": {"hard": {"pods": 2}}}'
		kubectl wait quota/team --for=jsonpath={.status.hard.pods}=2`)
	s.mustRun(upgrade + "--set config.max-size=60GB,skipUpgradeChecks=false")
	s.waitVoters(1)
	s.wantDownload()
}
