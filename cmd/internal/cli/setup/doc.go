// Package setup makes the files of a new mirror, and installs them on its machines.
//
// [Write] turns the operator's [Answers] into a setup directory. It needs no privileges and no
// network. [Machine.Install] copies that directory into /etc/modmirror, and starts the service.
//
//	modmirror.yaml             the settings of all nodes; "join" lists the machines
//	policy.yaml                the first policy
//	cluster-token, tls.key, …  the secrets that the settings name
//	modmirror-backup.timer, …  the systemd units of the backup and the drill
//	cluster-id                 added by the first machine
//	sumdb/sum.example.com.key  added by the first machine
//
// # The first machine
//
// The first machine in "join" creates the cluster in its data directory, before the service starts.
// It commits the first policy, creates the signing key with the cluster's id in it, and adds the key
// and the id to the setup directory. The operator then copies the directory to the other machines.
//
//   - No request is ever answered without the policy.
//   - No key file ever lacks its cluster, so every copy of it signs for that cluster only. A node
//     need not write to it, and it does not expire.
//   - The id is random, and is created in one data directory. No file can give it to a second
//     cluster, which would sign a second history with the key.
//   - The settings have no bootstrap-expect. A node with an empty disk joins the cluster, and never
//     creates a new one.
//
// # Promises
//
// Neither step replaces a file, except the package's unedited modmirror.yaml. In the settings,
// Install changes only "join". Write creates the whole directory or nothing. Install checks
// everything first, and can be repeated after an interruption.
package setup
