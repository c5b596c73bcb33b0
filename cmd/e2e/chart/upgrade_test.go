package chart

import (
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
)

// withSecrets adds the Secrets that allFeatures names.
func withSecrets(o objects) objects {
	for _, name := range []string{"own", "certificate", "123"} {
		o["Secret/"+name] = &core.Secret{}
	}
	return o
}

func TestOnlyUpgradeThatReplacesPodsIsChecked(t *testing.T) {
	const paused = "maintenance: {pods: [modmirror-0]}\n"
	for name, c := range map[string]struct {
		values           string
		isOldChart, want bool
	}{
		"no change":                       {},
		"a setting":                       {values: "config: {max-size: 1GB}", want: true},
		"the image":                       {values: "image: other", want: true},
		"skipped":                         {values: "image: other\nskipUpgradeChecks: true"},
		"maintenance":                     {values: paused + "backup: {claim: b}"},
		"the image during maintenance":    {values: paused + "image: other", want: true},
		"from an older chart":             {isOldChart: true, want: true},
		"maintenance from an older chart": {values: paused, isOldChart: true},
	} {
		t.Run(name, func(t *testing.T) {
			installed := render(t, "", nil)
			if c.isOldChart {
				delete(get[apps.StatefulSet](t, installed, "modmirror").Annotations, "modmirror/pod")
			}
			if got := render(t, c.values, installed)["Pod/modmirror-check"] != nil; got != c.want {
				t.Errorf("the upgrade has the hook: %t, want %t", got, c.want)
			}
		})
	}
}

func TestCheckRequestsOnlyAdditionalResources(t *testing.T) {
	for requests, want := range map[string]string{
		"{}":                         "0 0",
		"{cpu: 0.1, memory: 100M}":   "0 0",
		"{cpu: 2, memory: '0.75Gi'}": "1500m 268435456",
	} {
		installed := render(t, "", nil)
		get[apps.StatefulSet](t, installed, "modmirror").Status.ReadyReplicas = 1
		o := render(t, "image: other\nresources: {requests: "+requests+"}", installed)

		pod := get[core.Pod](t, o, "modmirror-check").Spec
		if got, want := pod.Affinity != nil, want != "0 0"; got != want {
			t.Errorf("with the requests %s, the check runs beside a node: %t, want %t", requests, got, want)
		}
		r := pod.Containers[0].Resources.Requests
		if got := r.Cpu().String() + " " + r.Memory().String(); got != want {
			t.Errorf("with the requests %s, the check requests %s, want %s", requests, got, want)
		}
	}
}

func TestCheckRunsWhereItsClaimIsAttached(t *testing.T) {
	for volume, want := range map[string]bool{"emptyDir: {}": false, "persistentVolumeClaim: {claimName: logs}": true} {
		values := "extraVolumes: [{name: logs, " + volume + "}]\n"
		installed := render(t, values, nil)
		get[apps.StatefulSet](t, installed, "modmirror").Status.ReadyReplicas = 1

		pod := get[core.Pod](t, render(t, values+"image: other", installed), "modmirror-check").Spec
		if got := pod.Affinity != nil; got != want {
			t.Errorf("with %s, the check runs beside a node: %t, want %t", volume, got, want)
		}
	}
}

func TestNewBackupClaimMustExist(t *testing.T) {
	const values = "backup: {claim: other}"
	installed := render(t, "backup: {claim: b}", nil)
	if _, err := renderFiles("modmirror", values, installed); err == nil || !strings.Contains(err.Error(), "the PVC other") {
		t.Errorf("error = %v, want a refusal of the missing PVC", err)
	}

	installed["PersistentVolumeClaim/other"] = &core.PersistentVolumeClaim{}
	render(t, values, installed)
}

func TestOwnSecretNeedsTokenOfRunningPods(t *testing.T) {
	const values = "replicas: 3\nsecrets: {clusterToken: own}"
	installed := render(t, "replicas: 3", nil)
	installed["Secret/own"] = installed["Secret/modmirror-token"]
	render(t, values, installed)

	installed["Secret/own"] = render(t, "", nil)["Secret/modmirror-token"]
	if _, err := renderFiles("modmirror", values, installed); err == nil || !strings.Contains(err.Error(), "another cluster token") {
		t.Errorf("error = %v, want a refusal of another token", err)
	}
}

func TestLastUpgradeOfSequence(t *testing.T) {
	const (
		usual     = "backup: {claim: b}\n"
		restoring = "backup: {claim: b, restore: true}\n"
		restored  = "backup: {claim: b, directory: restored}\n"
		shared    = "spread: {requireNodes: false}\n"
	)
	for name, c := range map[string]struct {
		values  []string
		refusal string
	}{
		"backups to the restored directory": {[]string{restoring, usual}, "Set a new backup.directory"},
		"an outdated directory":             {[]string{usual, restored, restored, usual}, "backup.directory=restored"},
		"a forgotten claim":                 {[]string{restoring, restored, ""}, "Save backup.claim=b"},
		"a corrected restore":               {[]string{restoring, restoring + "image: other"}, ""},
		"a deliberate return":               {[]string{usual, restored, usual + "skipUpgradeChecks: true", usual}, ""},
		"backups off and on":                {[]string{usual, "", usual}, ""},
		"a size in other units":             {[]string{"storage: {size: 1.5Ti}", "storage: {size: 1536Gi}"}, ""},
		"another storage class":             {[]string{"", "storage: {className: fast}"}, "#grow-the-volumes"},
		"sharing workers while growing":     {[]string{"replicas: 3", shared + "replicas: 5"}, "First upgrade with only"},
		"sharing workers first":             {[]string{"replicas: 3", shared + "replicas: 3", shared + "replicas: 5"}, ""},
		"growing from one pod":              {[]string{"", shared + "replicas: 3"}, ""},
		"a forgotten cluster token":         {[]string{"secrets: {clusterToken: own}", ""}, "the Secret modmirror-token"},
		"no resources":                      {[]string{"", "resources: null", "resources: {requests: null}"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			var installed objects
			last := len(c.values) - 1
			for _, values := range c.values[:last] {
				installed = render(t, values, installed)
			}

			_, err := renderFiles("modmirror", c.values[last], installed)
			if c.refusal == "" {
				check(t, err)
			} else if err == nil || !strings.Contains(err.Error(), c.refusal) {
				t.Errorf("error = %v, want %q", err, c.refusal)
			}
		})
	}
}
