package oidc

import (
	"cmp"

	"modmirror/mirror/artifact"
)

// buildOf returns what the JWT of a job of GitHub Actions or GitLab CI says about its build. It is
// zero for other JWTs.
func buildOf(claims map[string]any) artifact.Build {
	b := artifact.Build{
		Repository: cmp.Or(textOf(claims["repository"]), textOf(claims["project_path"])),
		Commit:     textOf(claims["sha"]),
		Run:        cmp.Or(textOf(claims["run_id"]), textOf(claims["pipeline_id"])),
	}
	b.Attested = b != artifact.Build{}
	return b
}

// unsafeEvent returns the event that started a GitHub workflow, if a fork can trigger it. Such a
// workflow has the claims of the repository's own default branch.
func unsafeEvent(claims map[string]any) string {
	if event := textOf(claims["event_name"]); event == "pull_request_target" || event == "workflow_run" {
		return event
	}
	return ""
}
