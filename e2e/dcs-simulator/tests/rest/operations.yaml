# Calls that succeed, by the operation that they test. `calls.rs` describes the fields.

find_objects_by_a_part_of_their_name:
- {call: "GET /clusters?name=COMPUTE", has: {/clusters/0/name: compute-kubernetes}}
- {call: "GET /vms?isTemplate=true&name=BASALT-n", has: {/vms/0/name: basalt-node}}
- {call: "GET /dvswitchs?name=dvs", save: {switch: /dvSwitchs/0/uri}}
- {call: "GET $switch/portgroups?portGroupName=PG", has: {/total: 2}}

return_pages_and_folders_of_a_type:
- call: GET /datastores?limit=2&offset=2&scope=$site:clusters:17
  has: {/total: 3, /datastores/0/name: ds-san-3}
# Without a type, the list contains cluster folders.
- {call: "GET /folder?parentObjUrn=$site", has: {/total: 0}}
- {call: "GET /folder?parentObjUrn=$site&type=1", has: {/folders/0/name: kubernetes}}

return_hosts_and_resources_of_a_cluster:
- {call: GET /hosts, has: {/total: 3}, save: {host: /hosts/0, uri: /hosts/0/uri}}
- {call: "GET /hosts?limit=2&offset=2", has: {/total: 3, /hosts/0/name: CNA-03}}
- {call: "GET /hosts?scope=$site:datastorecluster:5&name=cna-01", has: {/total: 1}}
- {call: GET $uri, has: {"": $host}}
- {call: GET $uri/datastores, has: {/total: 3}}
- {call: GET /clusters/17, save: {cpu: /cpuResource, memory: /memResource}}
- call: GET /clusters/17/computeresource
  has: {"": {cpuResource: $cpu, memResource: $memory}, /memResource: {totalSizeMB: 1572864, allocatedSizeMB: 0}}
- {call: "GET /clusters?parentObjUrn=$site:datastorecluster:5", has: {/clusters/0/name: compute-kubernetes}}

return_datastore_clusters_and_port_groups:
- call: GET /datastore-cluster
  has: {/datastoreClusters/0/datastoreNum: 2, /datastoreClusters/0/diskNum: 1}
  save: {cluster: /datastoreClusters/0/urn}
- {call: "GET /datastores?scope=$cluster", has: {/total: 2}}
- {call: GET /portgroups, has: {/total: 2}, save: {group: /portGroups/0, uri: /portGroups/0/uri}}
- {call: GET $uri, has: {"": $group}}
- {call: POST /datastores/action/refresh, body: {datastoreUrns: [$store]}}
- {call: "GET /tasks?type=RefreshDatastore", has: {/total: 1}}

filter_and_sort_vms:
- {call: POST $template/action/clone, body: {name: a, autoBoot: false}}
- {call: POST $template/action/clone, body: {name: c, autoBoot: false}}
- {call: POST $template/action/clone, body: {name: b, autoBoot: false}}
- call: GET /vms?orderField=name&order=DESC&isTemplate=false
  has: {/vms/0/name: c, /vms/1/name: b, /vms/2/name: a}
  save: {c: /vms/0/urn, b: /vms/1/urn, mac: /vms/0/vmConfig/nics/0/mac}
- {call: "GET /vms?vmurns=$c&vmurns=$b", has: {/total: 2}}
- {call: "GET /vms?vmId=i-000004A3", has: {/total: 1}}
- {call: "GET /vms?mac=$mac", has: {/total: 1}}
- {call: "GET /vms?status=running", has: {/total: 0}}
- {call: "GET /vms?isLinkClone=true", has: {/total: 0}}
- {call: "GET /vms?scope=$site:clusters:17", has: {/total: 4}}
- {call: "GET /vms?scope=$site:datastores:9", has: {/total: 0}}
- {call: GET /vms/i-000004A3, save: {vm: "", uri: /uri, uuid: /uuid}}
- call: GET /vms?vmId=i-000004A3&detail=0
  has: {/vms/0: {urn: $c, uri: $uri, uuid: $uuid, name: c, status: stopped}}
- {call: "GET /vms?vmId=i-000004A3&detail=2", has: {/vms/0: $vm}}

return_nulls_in_lists_of_vms:
- call: GET /vms
  has:
    /vms/0/description: null
    /vms/0/group: null
    /vms/0/vmConfig/cpu: null
    /vms/0/vmConfig/memory: null
    /vms/0/vmConfig/disks: null
    /vms/0/vmConfig/nics/0/name: null

ignore_urns_of_tasks_with_other_parameters:
- {call: POST $template/action/clone, body: {autoBoot: false}}
- {call: POST $template/action/clone, body: {autoBoot: false}}
- {call: POST $template/action/clone, body: {autoBoot: false}}
- {call: GET /tasks, save: {a: /tasks/0/urn, b: /tasks/1/urn}}
- {call: "GET /tasks?taskUrns=$a&taskUrns=$b", has: {/total: 2}}
- {call: "GET /tasks?taskUrns=$a&taskUrns=$b&limit=100&offset=0", has: {/total: 3}}
- {call: "GET /tasks?taskUrns=$a,$b", has: {/total: 0}}

start_and_stop_a_vm_with_a_medium:
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {vm: /uri}}
- {call: UPLOAD m1.iso}
- {call: POST $vm/action/attachCdrom, body: {devicePath: 8@m1.iso, protocol: file, attachAtPowerOn: true}}
- {call: GET $vm, has: {/cdRomStatus: empty}}
- {call: POST $vm/action/describeCdrom, has: {/devicePath: 8@m1.iso}}
- {call: POST $vm/action/start}
- {call: GET $vm, has: {/status: running, /cdRomStatus: fill, /pvDriverStatus: running}}
- {call: POST $vm/action/detachCdrom}
- {call: POST $vm/action/stop, body: {mode: safe}}

attach_expand_and_detach_a_volume:
- {call: POST $template/action/clone, body: {name: m1, autoBoot: false}, save: {vm: /uri}}
- call: POST /volumes
  body:
    name: pool-1
    quantityGB: 40
    datastoreUrn: $store
    type: normal
    indepDisk: true
    persistentDisk: true
    customProperties: {capi-dcs: team/pool}
  save: {urn: /urn, uri: /uri}
- {call: "GET /volumes?limit=100&offset=0&name=POOL", has: {/total: 1, /volumes/0/bindToVm: 2}}
- {call: POST $vm/action/attachvol, body: {volUrn: $urn, pciType: VIRTIO, sequenceNum: 4}}
- {call: "GET /vms?scope=$urn", has: {/vms/0/name: m1}}
- {call: POST $vm/action/expandvol, body: {volUrn: $urn, size: 51200}}
- {call: POST $vm/action/detachvol, body: {volUrn: $urn, isFormat: false}}
- {call: "GET /vms?scope=$urn", has: {/total: 0}}
- call: POST /volumes/properties/custom
  body: {volumes: [{volumeUrn: $urn, customProperties: {a: b, capi-dcs: ""}}]}
- {call: GET $uri, has: {/quantityGB: 50, /customProperties: {a: b}}}

number_the_slots_of_each_bus:
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {vm: /uri}}
- {call: POST /volumes, body: {quantityGB: 1, datastoreUrn: $store}, save: {urn: /urn}}
- {call: POST $vm/action/attachvol, body: {volUrn: $urn, pciType: SCSI}}
- {call: GET $vm, has: {/vmConfig/disks/0/sequenceNum: 1, /vmConfig/disks/1/sequenceNum: 1}}
- {call: POST $vm/action/detachvol, body: {volUrn: $urn}}
- {call: PATCH control/policy, body: {reference810: true}}
- {call: POST $vm/action/attachvol, body: {volUrn: $urn, pciType: SCSI, sequenceNum: 129}, error: 10300070}
- {call: POST $vm/action/attachvol, body: {volUrn: $urn, pciType: SCSI, sequenceNum: 128}, is_stalled: true}

expand_the_disks_of_a_running_vm_by_storage_and_policy:
- {call: POST control/datastores, body: {name: nas, capacityGb: 1000, storageType: NAS}}
- {call: POST $template/action/clone, body: {autoBoot: true}, save: {vm: /uri}}
- {call: POST /volumes, body: {quantityGB: 1, datastoreUrn: "$site:datastores:11"}, save: {thick: /urn}}
- {call: POST /volumes, body: {quantityGB: 1, datastoreUrn: $store}, save: {urn: /urn, uri: /uri}}
- {call: POST $vm/action/attachvol, body: {volUrn: $thick}}
- {call: POST $vm/action/attachvol, body: {volUrn: $urn}}
- {call: POST $vm/action/expandvol, body: {volUrn: $thick, size: 2048}, error: 10420077}
- {call: PATCH control/policy, body: {diskHotExpand: false}}
- {call: POST $vm/action/expandvol, body: {volUrn: $urn, size: 2048}, error: 10420181}
- {call: GET $uri, has: {/quantityGB: 2}}
- {call: POST $vm/action/stop, body: {mode: force}}
- {call: POST $vm/action/expandvol, body: {volUrn: $thick, size: 2048}}

create_clones_in_folders_and_move_them:
- {call: POST $template/action/clone, body: {autoBoot: false, parentObjUrn: "$site:folders:391"}, save: {vm: /uri}}
- {call: GET $vm, has: {/params/parentObjUrn: "$site:folders:391"}}
- {call: PATCH control/policy, body: {cloneTakesFolder: false}}
- call: POST $template/action/clone
  body: {name: m2, autoBoot: false, parentObjUrn: "$site:folders:391"}
  save: {vm: /uri, urn: /urn}
- {call: GET $vm, has: {/params/parentObjUrn: $site}}
- call: POST /folder/action/move-into-folder
  body: {elementType: 1, elementUrns: [$urn], parentFolderUrn: "$site:folders:1"}
  error: 10300621
- call: POST /folder/action/move-into-folder
  body: {elementType: 1, elementUrns: [$urn, "$site:vms:i-00000001"], parentFolderUrn: "$site:folders:391"}
  has: {/moveVmsSucceededList/0/vmName: m2, /moveVmsFaileddList/0/errorCode: "10300001"}
- {call: GET $vm, has: {/params/parentObjUrn: "$site:folders:391"}}

reboot_pause_hibernate_and_resume_a_vm:
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {vm: /uri}}
- {call: POST $vm/action/start, body: {mode: force}}
- {call: GET $vm, has: {/status: running}}
- {call: POST $vm/action/reboot, body: {mode: force}}
- {call: GET $vm, has: {/status: running}}
- {call: POST $vm/action/pause}
- {call: GET $vm, has: {/status: pause}}
- {call: POST $vm/action/resume}
- {call: GET $vm, has: {/status: running}}
- {call: POST $vm/action/hibernate}
- {call: GET $vm, has: {/status: hibernated}}
- {call: POST $vm/action/resume}
- {call: GET $vm, has: {/status: running}}
- {call: GET control/vms, has: {/1/boots: 2}}

change_a_vm_and_its_custom_properties:
- {call: POST $template/action/clone, body: {name: m, autoBoot: false}, save: {vm: /uri}}
- {call: PUT $vm, body: {name: renamed, group: g, externalUuid: 3f0b6a52-0000-4000-8000-000000000001}}
- {call: PUT $vm, body: {cpu: {quantity: 7}}}
- {call: POST $vm/customproperties, body: {customProperties: {a: b, c: d}}}
- {call: POST $vm/customproperties, body: {customProperties: {a: ""}}}
- {call: GET $vm/customproperties, has: {"": {customProperties: {c: d}}}}
- call: GET /vms?externalUuid=3f0b6a52-0000-4000-8000-000000000001&detail=2
  has: {/vms/0/name: renamed, /vms/0/group: g, /vms/0/vmConfig/cpu/quantity: 7, /vms/0/customProperties: {c: d}}

clone_a_vm_with_an_existing_volume_to_a_host:
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {vm: /uri}}
- {call: POST /volumes, body: {quantityGB: 10, datastoreUrn: $store}, save: {volume: /urn}}
- {call: GET /hosts, save: {host: /hosts/1/urn}}
- call: POST $vm/action/clone
  body:
    name: copy
    location: $host
    isBindingHost: true
    vmConfig:
      disks: [{sequenceNum: 1, datastoreUrn: $store}, {sequenceNum: 2, volumeUrn: $volume}]
      unknown: null
    vmCustomization: {hostname: copy}
    customProperties: {a: b}
    unknown: 1
  save: {copy: /uri}
- {call: GET $copy, has: {/hostUrn: $host, /location: $host, /vmConfig/disks/1/volumeUrn: $volume}}
- {call: "GET /tasks?type=CloneVM", has: {/total: 1}}

create_templates_from_a_vm_and_a_template:
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {vm: /uri}}
- {call: POST $vm/action/clone, body: {name: a, isTemplate: true}}
- {call: "GET /tasks?type=CreateTemplateFromVM", has: {/total: 1}}
- {call: "GET /vms?isTemplate=true&name=a&orderField=name&order=ASC", has: {/vms/0/name: a, /vms/0/status: stopped}}
- {call: POST $template/action/clone, body: {name: b, isTemplate: true}}
- {call: "GET /tasks?type=CloneTemplate", has: {/total: 1}}
- {call: "GET /vms?isTemplate=true&name=b&orderField=name&order=ASC", has: {/vms/0/name: b, /vms/0/status: stopped}}

delete_a_vm_but_keep_its_disks:
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {vm: /uri}}
- {call: GET $vm, save: {volume: /vmConfig/disks/0/volumeUrn}}
- {call: "DELETE $vm?holdTime=24&isReserveDisks=1"}
- {call: GET $vm, has: {/status: recycling}}
- {call: "DELETE $vm?vmBin=1&isReserveDisks=1"}
- {call: "GET /volumes?limit=10&offset=0&volUrns=$volume", has: {/volumes/0/bindToVm: 2}}

find_and_expand_a_free_volume:
- call: POST /volumes
  body: {quantityGB: 1, datastoreUrn: $store, customProperties: {key: Value}, unknown: 1}
  save: {uri: /uri}
- call: POST /volumes/queryby/custom-properties
  body: {condition: {name: key, value: Value}}
  has: {/total: 1, /volumes/0/uri: $uri}
- {call: "GET /volumes?limit=10&offset=0&customProperty=val", has: {/total: 1}}
- {call: "GET /volumes?limit=10&offset=0&attachstatus=1", has: {/total: 1}}
- {call: "GET /volumes?limit=10&offset=0&attachstatus=0", has: {/total: 2}}
- {call: "GET /volumes?limit=10&offset=0&scope=$site:clusters:17", has: {/total: 2}}
- {call: "GET /volumes?limit=10&offset=0&scope=$site:datastores:9", has: {/total: 0}}
- {call: POST $uri/action/expandVol, body: {size: 2048}}
- {call: GET $uri, has: {/quantityGB: 2}}

create_find_and_delete_folders:
- {call: POST /folder, body: {name: parent, type: 1, parentObjUrn: $site}, save: {parent: /urn, parent_uri: /uri}}
- {call: POST /folder, body: &child {name: child, type: 1, parentObjUrn: $parent}, save: {child: /urn, child_uri: /uri}}
- {call: POST /folder, body: *child, error: 10300619}
- {call: "GET /folder?type=1", has: {/total: 2}}
- {call: "GET /folder?type=1&folderName=CHILD", has: {/folders/0/urn: $child}}
- {call: POST /folder, body: {name: a, type: 0}, error: 10300626}
- {call: POST /folder, body: {name: "", type: 1}, error: 10000001}
- {call: DELETE $parent_uri, error: 10300620}
- {call: DELETE $child_uri, has: {"": {}}}
- {call: DELETE $parent_uri, has: {"": {}}}
- {call: DELETE $parent_uri, error: 10300621}

cancel_waiting_tasks_only:
- {call: PATCH control/policy, body: {deploySlots: 1}}
- {call: POST control/task-faults, body: {task: DeployVM, times: 1, stallAt: 40}}
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {running: /taskUri}, is_stalled: true}
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {waiting: /taskUri}, is_stalled: true}
- {call: POST $running/cancel, error: 10800001}
# The site deploys one VM at a time.
- {call: GET $waiting, has: {/status: waiting}}
- {call: POST $waiting/cancel, has: {"": {}}}
- {call: GET $waiting, has: {/status: failed, /cancelled: true}}
- {call: "GET /vms?isTemplate=false", has: {/total: 1}}
- {call: POST $waiting/cancel, error: 10800002}
- {call: POST control/tasks/resume, has: {/resumed: 1}}
- {call: GET $running, has: {/status: success}}

return_features_of_an_operating_system:
- {call: GET /vms/osversions/10088, has: {/osVersion: 10088, /supportDiskHotPlug: true}}
- {call: GET /vms/osversions/linux, error: 10000001}

depend_on_the_storage_type_of_a_disk:
- {call: POST control/datastores, body: {name: dsware, capacityGb: 1000, storageType: DSWARE}}
- {call: POST control/datastores, body: {name: san, capacityGb: 1000, storageType: advanceSan}}
- {call: POST control/datastores, body: {name: evol, capacityGb: 1000, storageType: eVol}}
- call: POST $template/action/clone
  body: {autoBoot: false, vmConfig: {disks: [{sequenceNum: 1, datastoreUrn: "$site:datastores:8"}]}}
  save: {vm: /uri}
- {call: GET $vm, has: {/vmConfig/disks/0/indepDisk: false}}
- {call: POST /volumes, body: {quantityGB: 1, datastoreUrn: "$site:datastores:8"}, save: {volume: /uri}}
- {call: PUT $volume, body: {indepDisk: false}}
- {call: GET $volume, has: {/indepDisk: false}}
- {call: POST /volumes, body: {quantityGB: 1, volType: 1, datastoreUrn: "$site:datastores:8"}}
- call: POST $template/action/clone
  body: {autoBoot: false, vmConfig: {disks: [{sequenceNum: 1, datastoreUrn: "$site:datastores:11"}]}}
  save: {vm: /uri}
- {call: GET $vm, has: {/vmConfig/disks/0/indepDisk: true}}
- {call: POST /volumes, body: {quantityGB: 1, datastoreUrn: "$site:datastores:11"}, save: {volume: /uri}}
- {call: PUT $volume, body: {indepDisk: false}}
- {call: GET $volume, has: {/indepDisk: true}}
- {call: POST /volumes, body: {quantityGB: 1, volType: 1, datastoreUrn: "$site:datastores:11"}, error: 10420069}
- call: POST $template/action/clone
  body: {autoBoot: false, vmConfig: {disks: [{sequenceNum: 1, datastoreUrn: "$site:datastores:12"}]}}
  save: {vm: /uri}
- {call: GET $vm, has: {/vmConfig/disks/0/indepDisk: true}}
- {call: POST /volumes, body: {quantityGB: 1, datastoreUrn: "$site:datastores:12"}, save: {volume: /uri}}
- {call: PUT $volume, body: {indepDisk: false}}
- {call: GET $volume, has: {/indepDisk: true}}
- {call: POST /volumes, body: {quantityGB: 1, volType: 1, datastoreUrn: "$site:datastores:12"}, error: 10420069}
- call: POST $template/action/clone
  body: {autoBoot: false, vmConfig: {disks: [{sequenceNum: 1, datastoreUrn: "$site:datastores:13", isThin: true}]}}
  save: {vm: /uri}
- {call: GET $vm, has: {/vmConfig/disks/0/indepDisk: true}}
- {call: POST /volumes, body: {quantityGB: 1, datastoreUrn: "$site:datastores:13", isThin: true}, save: {volume: /uri}}
- {call: PUT $volume, body: {indepDisk: false}}
- {call: GET $volume, has: {/indepDisk: true}}
- {call: POST /volumes, body: {quantityGB: 1, volType: 1, datastoreUrn: "$site:datastores:13"}, error: 10420066}

start_clones_unless_autoboot_is_false:
- {call: POST $template/action/clone, body: {autoBoot: null}, save: {started: /uri}}
- {call: GET $started, has: {/status: running}}
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {stopped: /uri}}
- {call: GET $stopped, has: {/status: stopped}}

clone_requested_disks_of_which_copies_keep_the_size_of_the_template:
- call: POST control/templates
  body: {name: large, datastore: ds-san-1, disksGb: [40, 20, 20, 20], nics: [dvs-kubernetes/pg-nodes]}
  save: {large: /id}
- call: POST /vms/$large/action/clone
  body:
    autoBoot: false
    vmConfig:
      disks:
      - {sequenceNum: 1, quantityGB: 500, datastoreUrn: $store}
      - {sequenceNum: 2, quantityGB: 7, datastoreUrn: $store}
      - {sequenceNum: 3, quantityGB: 7, datastoreUrn: $store, isDataCopy: false}
      - {sequenceNum: 5, quantityGB: 7, datastoreUrn: $store, isThin: true}
  save: {vm: /uri}
- call: GET $vm
  has:
    /vmConfig/disks/0/quantityGB: 40
    /vmConfig/disks/1/quantityGB: 20
    /vmConfig/disks/2/quantityGB: 7
    /vmConfig/disks/2/isThin: false
    /vmConfig/disks/3/quantityGB: 7
    /vmConfig/disks/3/isThin: true
    /vmConfig/disks/3/sequenceNum: 5

leave_a_vm_without_disks_after_a_failed_clone_or_none:
- {call: POST control/task-faults, body: {times: 1, fail: {at: 50, code: 10300152}}}
- {call: POST $template/action/clone, body: {autoBoot: false}, error: 10300152, save: {vm: /uri}}
- {call: GET $vm, has: {/status: stopped, /vmConfig/disks: []}}
- {call: POST control/task-faults, body: {times: 1, fail: {at: 50, code: 10300152, vanish: true}}}
- {call: POST $template/action/clone, body: {autoBoot: false}, error: 10300152, save: {vm: /uri}}
- {call: GET $vm, error: 10300001}

keep_an_existing_volume_after_a_failed_clone:
- {call: POST /volumes, body: {quantityGB: 10, datastoreUrn: $store}, save: {volume: /urn}}
- {call: POST control/task-faults, body: {times: 1, fail: {at: 50, code: 10300152}}}
- call: POST $template/action/clone
  body: {vmConfig: {disks: [{sequenceNum: 1, datastoreUrn: $store}, {sequenceNum: 2, volumeUrn: $volume}]}}
  error: 10300152
- {call: "GET /volumes?limit=10&offset=0&attachstatus=1", has: {/total: 1, /volumes/0/urn: $volume}}

# Release 6 has media for running VMs only.
keep_a_medium_after_a_power_off_since_release_8:
- {call: UPLOAD a.iso}
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {vm: /uri}}
- {call: POST $vm/action/attachCdrom, body: {devicePath: 8@a.iso, protocol: file, attachAtPowerOn: true}}
- {call: POST $vm/action/start}
- {call: POST $vm/action/stop, body: {mode: force}}
- {call: POST $vm/action/describeCdrom, has: {/devicePath: 8@a.iso}}
- {call: PATCH control/policy, body: {release: r6}}
- {call: POST $vm/action/start}
- {call: POST $vm/action/stop, body: {mode: force}}
- {call: POST $vm/action/describeCdrom, has: {/devicePath: null}}
- call: POST $vm/action/attachCdrom
  body: {devicePath: 8@a.iso, protocol: datastore, attachAtPowerOn: true}
  error: 10300015

start_the_vms_of_an_exclusion_rule_on_different_hosts:
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {a: /urn, vm_a: /uri}}
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {b: /urn, vm_b: /uri}}
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {c: /urn, vm_c: /uri}}
- call: PUT /clusters/17
  body:
    drsSetting:
      drsRules:
      - {operationType: 2, ruleName: first, ruleType: 2}
      - {operationType: 2, ruleName: second, ruleType: 2}
      - operationType: 1
        ruleIndex: 2
        vms: [{urn: $a, name: a}, {urn: $b, name: b}, {urn: $c, name: c}]
      - {operationType: 0, ruleIndex: 1}
# The index changes when a rule before it is deleted.
- {call: GET control/rules, has: {/0/name: second, /0/index: 1}}
- {call: POST $vm_a/action/start}
- {call: POST $vm_b/action/start}
- {call: POST $vm_c/action/start}
- {call: GET $vm_a, has: {/hostUrn: "$site:hosts:101"}}
- {call: GET $vm_b, has: {/hostUrn: "$site:hosts:102"}}
- {call: GET $vm_c, has: {/hostUrn: "$site:hosts:103"}}
