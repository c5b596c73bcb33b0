package chart

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
)

func TestMaintenanceRestartsNoOtherPod(t *testing.T) {
	const values = allFeatures + "maintenance: {pods: [modmirror-1, modmirror-2], restoreTo: modmirror-1}"
	before := render(t, allFeatures, nil)
	during := render(t, values, before)
	if !reflect.DeepEqual(get[apps.StatefulSet](t, before, "modmirror"), get[apps.StatefulSet](t, during, "modmirror")) {
		t.Error("maintenance changes the StatefulSet, want no rolling update")
	}

	files, err := renderFiles("modmirror", allFeatures+"maintenance: {pods: [modmirror-2]}", during)
	check(t, err)
	const want = "Their nodes then start:\n\n  kubectl -n build delete pod modmirror-1\n"
	if notes := files["modmirror/templates/NOTES.txt"]; !strings.Contains(notes, want) {
		t.Errorf("want %q in the notes:\n%s", want, notes)
	}
}

func TestJobsStayWithOneReadyNode(t *testing.T) {
	service := get[core.Service](t, render(t, allFeatures, nil), "modmirror-ready").Spec
	isSticky := service.SessionAffinity == core.ServiceAffinityClientIP && service.ClusterIP != core.ClusterIPNone
	if !isSticky || service.PublishNotReadyAddresses {
		t.Errorf("Service %v, want session affinity, and only ready pods", &service)
	}
}

func TestDrillGetsAdditionalFlags(t *testing.T) {
	o := render(t, "backup: {claim: b}\ndrill: {args: [--force-older-head, --reason=no-bucket]}", nil)

	args := cronPod(t, o, "drill").Spec.Containers[0].Args
	if want := []string{"--force-older-head", "--reason=no-bucket"}; !slices.Equal(args[len(args)-2:], want) {
		t.Errorf("the drill has the arguments %q, want them to end with %q", args, want)
	}
}

func TestRestoreGetsKeyOnlyForTheClaim(t *testing.T) {
	const values = "replicas: 1\nbackup: {claim: b, restoreArgs: [--identity=/secrets/key, --json], restore: %t}\n" +
		"bucket: {url: 's3://acme/prod', restore: %t}"
	for _, fromClaim := range []bool{true, false} {
		o := render(t, fmt.Sprintf(values, fromClaim, !fromClaim), nil)

		args := get[apps.StatefulSet](t, o, "modmirror").Spec.Template.Spec.InitContainers[1].Args
		if slices.Contains(args, "--identity=/secrets/key") != fromClaim || !slices.Contains(args, "--json") {
			t.Errorf("the restore has the arguments %q, want --json, and the key only for the claim", args)
		}
	}
}

func TestDrillChecksEachReadableBackup(t *testing.T) {
	const (
		claim     = "backup: {claim: b}\n"
		encrypted = "backup: {claim: b, args: [--recipient=/secrets/keys]}\n"
		bucket    = "bucket: {url: 's3://acme/prod'}\n"
	)
	for name, c := range map[string]struct{ values, want string }{
		"no backup":           {"", ""},
		"claim and bucket":    {claim + bucket, "/backup/modmirror s3://acme/prod"},
		"without the key":     {encrypted + bucket, "s3://acme/prod"},
		"with the key":        {encrypted + "drill: {identitySecret: key}", "/backup/modmirror"},
		"turned off":          {claim + "drill: {schedule: ''}", ""},
		"during a restore":    {bucket + "backup: {claim: b, restore: true}", ""},
		"values of a release": {claim + "drill: null\nmaintenance: null\ningress: null", ""},
	} {
		t.Run(name, func(t *testing.T) {
			o := render(t, "monitoring: {enabled: true}\n"+c.values, nil)

			var sources []string
			if o["CronJob/modmirror-drill"] != nil {
				for _, container := range cronPod(t, o, "drill").Spec.Containers {
					sources = append(sources, container.Args[1])
				}
			}
			if got := strings.Join(sources, " "); got != c.want {
				t.Errorf("the drill checks %q, want %q", got, c.want)
			}
			if got, want := slices.Contains(alertNames(t, o), "ModmirrorDrillOverdue"), c.want != ""; got != want {
				t.Errorf("the drill has an alert: %t, want %t", got, want)
			}
		})
	}
}
