// Package setup generates the configuration files for a new mirror, and installs them on its
// machines.
//
// [Write] turns the operator's [Answers] into a setup directory. It needs no privileges and no
// network. [Machine.Install] copies that directory into /etc/modmirror, and starts the service.
//
//	modmirror.yaml             the settings of all nodes; "join" lists the machines
//	policy.yaml                the first policy
//	cluster-token, tls.key, …  the secrets that the settings name
//	.gitignore                 lists the secrets
//	environment                the service's variables, if the operator adds this file
//	modmirror-backup.timer, …  the systemd units that make backups and test restoring them
//	cluster-id                 added by the first machine
//	cluster-members.json       added by a node that runs from the directory, without Install
//	sumdb/sum.example.com.key  added by the first machine
//
// # The first machine
//
// The first machine in "join" creates the cluster in its data directory, before the service starts.
// It commits the first policy, creates the signing key with the cluster's id in it, and adds the
// key and the id to the setup directory. The operator then copies the directory to the other
// machines.
//
// This order has the following consequences:
//
//   - The policy is in force before the mirror answers its first request.
//   - A key file contains the cluster's id from the start, so no other cluster can sign with a
//     copy of the file. Nodes never need to modify the key file, and the key does not expire.
//   - The id is generated randomly in the first machine's data directory, and cannot be set from a
//     file. Otherwise two clusters could share the id, and sign conflicting logs with the same key.
//   - The settings do not need bootstrap-expect. A node with an empty disk therefore always joins
//     the existing cluster, and never creates a new one.
//
// # Promises
//
// Write creates the whole directory or nothing, and replaces no file. Install checks everything
// first, and can be repeated after an interruption.
//
// Without [Options.Replace], Install overwrites no setting and no secret, except those of an unedited
// modmirror.yaml from the system package. Even with it, the machine keeps its own settings, its
// cluster token, its signing keys, and a newer certificate that another program has put there. If
// the node refuses the new files, or could not start with them, the old ones are put back. Install
// names each file that it replaces, and warns if a secret goes back to a version that the machine had
// before.
package setup
