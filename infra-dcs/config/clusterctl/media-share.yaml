# The share for boot media, from clusterctl's variables. Without them, it is an empty volume that is read-only, so that
# the adapter reports the missing share instead of writing media that no host can read.
#
# clusterctl also parses this file before it replaces variables, and their defaults cannot contain braces.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: capdcs-controller-manager
  namespace: capdcs-system
spec:
  template:
    spec:
      containers:
      - name: manager # keeps the order of the containers
      - name: adapter
        volumeMounts:
        - name: media-share
          mountPath: /media
      volumes:
      - name: media-share
        ${DCS_MEDIA_VOLUME_TYPE:=downwardAPI}:
          ${DCS_MEDIA_VOLUME_SOURCE:=defaultMode: 292}
