/* Fills the gaps of Wine 8, so that tests can run the unchanged program for Windows.
 * Wine lacks bcryptprimitives.dll, which every Rust program loads. This file takes its place. */
#include <winsock2.h>
#include <ws2tcpip.h>
#include <windows.h>
#include <aclapi.h>
#include <ntsecapi.h>

__declspec(dllexport) BOOL ProcessPrng(PBYTE bytes, SIZE_T count) { return RtlGenRandom(bytes, count); }

/* Wine refuses IPV6_V6ONLY for an IPv4 socket, and reports of ECN. quinn asks for both. */
enum { RECVECN = 50 };

static int WSAAPI get_option(SOCKET socket, int level, int name, char *value, int *length) {
  int result = getsockopt(socket, level, name, value, length);
  return level == IPPROTO_IPV6 && name == IPV6_V6ONLY ? 0 : result;
}

static int WSAAPI set_option(SOCKET socket, int level, int name, const char *value, int length) {
  int is_ecn = name == RECVECN && (level == IPPROTO_IP || level == IPPROTO_IPV6);
  return is_ecn ? 0 : setsockopt(socket, level, name, value, length);
}

/* Wine adds the inherited entries even to a protected access control list. */
static DWORD WINAPI set_list(WCHAR *path, SE_OBJECT_TYPE type, DWORD parts, PSID owner, PSID group, ACL *list, ACL *audit) {
  SECURITY_DESCRIPTOR only = {.Revision = 1, .Control = SE_DACL_PRESENT, .Dacl = list};
  if (!(parts & PROTECTED_DACL_SECURITY_INFORMATION)) return SetNamedSecurityInfoW(path, type, parts, owner, group, list, audit);
  return SetFileSecurityW(path, DACL_SECURITY_INFORMATION, &only) ? 0 : GetLastError();
}

/* Replaces a function among the imports of the program. */
static void replace(const char *module, const char *name, void *function) {
  char *base = (char *)GetModuleHandleA(NULL);
  IMAGE_NT_HEADERS *headers = (void *)(base + ((IMAGE_DOS_HEADER *)base)->e_lfanew);
  IMAGE_DATA_DIRECTORY imports = headers->OptionalHeader.DataDirectory[IMAGE_DIRECTORY_ENTRY_IMPORT];
  void *original = GetProcAddress(GetModuleHandleA(module), name);
  for (IMAGE_IMPORT_DESCRIPTOR *library = (void *)(base + imports.VirtualAddress); library->Name; library++)
    for (void **entry = (void **)(base + library->FirstThunk); *entry; entry++) {
      DWORD before;
      if (*entry == original && VirtualProtect(entry, sizeof *entry, PAGE_READWRITE, &before)) *entry = function;
    }
}

BOOL WINAPI DllMain(HINSTANCE library, DWORD reason, void *reserved) {
  if (reason == DLL_PROCESS_ATTACH) {
    replace("ws2_32", "getsockopt", get_option);
    replace("ws2_32", "setsockopt", set_option);
    replace("advapi32", "SetNamedSecurityInfoW", set_list);
  }
  return TRUE;
}
