#!/bin/sh
# Sets up the service after an installation or upgrade, for the .deb, the .rpm and install.sh.
# It never changes existing settings or data. It restarts a running node, and starts no other: a node that starts without its
# cluster's settings bootstraps a cluster of its own.
set -eu
case ${1:-} in abort-*) exit 0 ;; esac
prefix=${INSTALL_PREFIX:-/usr}
umask 022

# Hides the temporary user of a running unit with DynamicUser=yes.
export SYSTEMD_NSS_DYNAMIC_BYPASS=1
getent group modmirror >/dev/null || groupadd --system modmirror
getent passwd modmirror >/dev/null ||
	useradd --system --gid modmirror --home-dir /var/lib/modmirror --no-create-home --shell /usr/sbin/nologin modmirror

# The settings are not a conffile: their comments change with each release, so dpkg would stop each upgrade with a question.
mkdir -p /etc/modmirror
[ -e /etc/modmirror/modmirror.yaml ] || install -m 640 -g modmirror "$prefix/share/modmirror/modmirror.yaml" /etc/modmirror/
[ -e /etc/modmirror/environment ] || install -m 640 -g modmirror "$prefix/share/modmirror/environment" /etc/modmirror/

if [ -d /var/lib/private/modmirror ]; then
	mkdir -p /etc/systemd/system/modmirror.service.d
	cat >/etc/systemd/system/modmirror.service.d/private-data.conf <<-END
		# Written by the modmirror installer: this node keeps its data in /var/lib/private/modmirror.
		[Unit]
		AssertPathExists=
		[Service]
		DynamicUser=yes
	END
elif [ ! -e /var/lib/modmirror ] && [ ! -L /var/lib/modmirror ]; then
	install -d -m 750 -o modmirror -g modmirror /var/lib/modmirror
fi

[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload

hiding=
for file in /etc/systemd/system/modmirror.service /usr/local/lib/systemd/system/modmirror.service /usr/local/bin/modmirror; do
	case $file in "$prefix"/bin/* | "$prefix"/lib/*) continue ;; esac
	if [ -f "$file" ] && [ ! -L "$file" ]; then hiding="$hiding $file"; fi
done
if [ -n "$hiding" ]; then
	echo "modmirror: files of another installation override this one, so the service was not restarted."
	echo "To switch, with the same settings and data (changes to the old unit belong in \"systemctl edit modmirror\"):"
	echo "  rm$hiding && systemctl reenable modmirror && systemctl restart modmirror"
elif ! systemctl is-active --quiet modmirror; then
	echo "Installed modmirror. To set up a mirror, run: modmirror init"
	echo "For one node with the settings in /etc/modmirror/modmirror.yaml, run: systemctl enable --now modmirror"
elif [ -x /usr/sbin/policy-rc.d ] && { /usr/sbin/policy-rc.d modmirror restart; [ $? = 101 ]; }; then
	echo "modmirror: policy-rc.d forbids a restart. To run the new version: systemctl restart modmirror"
else
	# A failure fails the upgrade, so that a rollout stops at the first node.
	echo "Restarting modmirror."
	systemctl restart modmirror
fi
