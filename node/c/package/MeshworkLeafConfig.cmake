# find_package(MeshworkLeaf) defines the targets Meshwork::leaf and Meshwork::leaf_static.
if(TARGET Meshwork::leaf)
  return()
endif()

# The paths are relative to this file, so the package works in any folder. REALPATH follows the
# link from /lib to /usr/lib.
get_filename_component(_meshwork_prefix "${CMAKE_CURRENT_LIST_DIR}" REALPATH)
get_filename_component(_meshwork_prefix "${_meshwork_prefix}/../../.." ABSOLUTE)

add_library(Meshwork::leaf SHARED IMPORTED)
set_target_properties(Meshwork::leaf PROPERTIES
  IMPORTED_LOCATION "${_meshwork_prefix}/lib/@SONAME@"
  IMPORTED_SONAME "@SONAME@"
  INTERFACE_INCLUDE_DIRECTORIES "${_meshwork_prefix}/include")

add_library(Meshwork::leaf_static STATIC IMPORTED)
set_target_properties(Meshwork::leaf_static PROPERTIES
  IMPORTED_LOCATION "${_meshwork_prefix}/lib/libmeshwork_leaf.a"
  INTERFACE_INCLUDE_DIRECTORIES "${_meshwork_prefix}/include"
  INTERFACE_LINK_LIBRARIES "pthread;dl;m")

unset(_meshwork_prefix)
