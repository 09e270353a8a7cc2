# The manual as a site. With the dependency group `docs`: mkdocs serve -f runtime/mkdocs.yml
site_name: Actonce
site_dir: ../build/manual
strict: true
hooks: [mkdocs_hooks.py] # adds the navigation, and the linked files outside docs/
extra_css: [runtime/docs/site.css]

theme:
  name: readthedocs
  highlightjs: false # it would come from another host
  navigation_depth: 2

plugins:
  - search:
      separator: '[\s\-.,:;=/()\[\]{}"]+' # finds `wait_for` in `ctx.wait_for(...)`

markdown_extensions:
  - pymdownx.highlight:
      noclasses: true
  - pymdownx.superfences # code blocks inside lists
  - toc:
      permalink: true

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
