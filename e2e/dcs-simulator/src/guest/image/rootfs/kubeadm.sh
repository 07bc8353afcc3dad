#!/bin/sh
# Runs kubeadm without the checks that the host's kernel does not pass.
case "$1 $2" in
*" phase") ;;
"init "* | "join "*)
	# SystemVerification refuses cgroup v1.
	command=$1
	shift
	exec /usr/lib/sandbox/kubeadm "$command" --ignore-preflight-errors=SystemVerification "$@"
	;;
esac
exec /usr/lib/sandbox/kubeadm "$@"
